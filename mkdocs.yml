# The users' manual as a site: make docs-site. Its menu is docs/index.md.
site_name: pgctl
site_description: High availability for PostgreSQL
site_dir: build/site
strict: true
exclude_docs: |
  pgctl.1
  internals/
validation: {omitted_files: warn, absolute_links: warn, unrecognized_links: warn, anchors: warn}
hooks: [scripts/develop/site_hooks.py]
extra_css: [images/site.css]

theme:
  name: material
  font: false
  # toc.integrate puts a page's headings into the menu. A second sidebar leaves no room for 110 columns at 1280 px.
  features: [navigation.sections, navigation.footer, search.highlight, toc.integrate]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: blue grey}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: blue grey}

markdown_extensions:
  - toc: {permalink: true, toc_depth: 3}
  - pymdownx.highlight
  - pymdownx.superfences
