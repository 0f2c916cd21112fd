"""What an observer recorded, beside the replay of the same arrivals under Muster: ``kubectl muster report``."""
