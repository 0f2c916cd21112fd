"""The web console: static pages that query the explain API."""
