"""`coord status`: one line for each recipe in a subtree, with faults first.

Start with `command`, and `report`, which defines the lines. Each other module has the finders of some
recipes, for `coord.tools.recipe_search`.
"""
