"""`coord queue`: inspect and repair a `Queue`.

Start with `options`, which parses the arguments. `commands` calls the recipe, and `results` formats the
output.
"""
