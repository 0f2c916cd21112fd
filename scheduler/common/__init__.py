"""What several of Muster's programs share. Nothing here knows of gangs or devices."""
