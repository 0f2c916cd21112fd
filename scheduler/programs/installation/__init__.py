"""Tools for a whole installation: health checks, uninstallation, packaged manifests and SBOMs."""
