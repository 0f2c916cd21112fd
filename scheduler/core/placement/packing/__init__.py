"""The domain rules, which distribute a gang's pods over topology domains and nodes."""
