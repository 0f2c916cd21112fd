"""Tools for the manual: `make reference` generates the reference pages from the code, and `make docs` builds the site.

pages      -- the list of generated pages; each has a module of its name with a function `blocks`
sources    -- reads the texts that stand beside their definitions in the code
markdown   -- headings, paragraphs and tables
registries -- the metrics that the programs export
site       -- the site
"""
