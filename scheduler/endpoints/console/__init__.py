"""The web console: its static pages, and the queries that only it uses, such as the GPU map and the overview lists."""
