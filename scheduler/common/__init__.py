"""Code shared by several of Muster's programs. Nothing here depends on gangs or devices."""
