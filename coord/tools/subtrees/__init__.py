"""Operations on whole subtrees.

Start with `walk`, which lists a subtree and pipelines batches of requests. `commands` builds ``ls -R`` and
``deleteall`` on it, and `acl_changes` builds ``setAcl -R``. `exporter` and `importer` copy a subtree through
a file in `export_format`. `search_walk` is the walk for searches.
"""
