"""The Sphinx configuration. ``make docs`` builds the site offline, with warnings as errors.

The project's own extensions are in ``docs/extensions``.

Synopsis::

    python -m sphinx -W --keep-going -n -b html docs docs/_build/html
"""

import sys
from pathlib import Path

from coord import __version__

sys.path.insert(0, str(Path(__file__).parent.parent))  # for docs.extensions, and the table of import rules

project = "coord"
author = "coord's contributors"
version = release = __version__

extensions = [
    "myst_parser",
    "sphinx.ext.autodoc",
    "docs.extensions.api",
    "docs.extensions.design_pages",
    "docs.extensions.drawings",
    "docs.extensions.names",
    "docs.extensions.not_run",
]

# The public modules and their titles. Each gets a reference page with the names in its ``__all__``.
api_modules = {
    "coord": "the client",
    "recipes": "locks, elections, queues and more",
    "coord.errors": "exceptions",
    "coord.testing": "test servers",
    "coord.blocking": "the API for threads",
    "coord.aio": "the API for asyncio",
    "coord.opentelemetry": "spans and metrics",
    "pytest_coord": "the pytest plugin",
}

# Classes that methods return, but that users never import.
api_supporting_classes = {
    "recipes": [
        "coord.recipes.base.fence.CollectedWrites",
        "coord.recipes.base.fence.FencedTransaction",
        "coord.recipes.queues.item.Consumption",
        "coord.recipes.timetables.run.RunTransaction",
        "coord.recipes.counter.Codec",
    ],
}

# The sections of the page on coord.contrib: the heading, the module, and the names that users need.
api_contrib = {
    "APScheduler": ("coord.contrib.apscheduler", ["OnceExecutor", "current_grant"]),
    "Celery": ("coord.contrib.celery", ["Scheduler"]),
    "Django": ("coord.contrib.django.apps", []),
    "FastAPI and Starlette": (
        "coord.contrib.starlette",
        ["lifespan", "async_client", "client", "blocking_client"],
    ),
    "PyTorch": ("coord.contrib.torchrun", ["backend"]),
}
autodoc_mock_imports = ["apscheduler", "celery", "django", "kombu", "torch"]

nitpicky = True
nitpick_ignore_regex = [  # internal or third-party types that appear in signatures
    ("py:class", r"coord\.recipes\.base\.own_znode\.OwnZnode"),
    ("py:class", r"coord\.recipes\.partitioner\.ItemT"),
    ("py:class", r"coord\.recipes\.kafka\.topic_cache\.StoredState"),
    ("py:class", r"coord\.recipes\.read_write_lock\.(Read|Write)Lock"),
    ("py:class", r"coord\.(server|bridge|testing|contrib)\..*"),
    ("py:class", r"(starlette|torch)\..*"),
    ("py:class", r"coord\.security\.tls_settings\.Store"),
]
default_role = "name"  # `Lock` in a docstring becomes a link if the name is documented
exclude_patterns = ["_build"]
root_doc = "index"
highlight_language = "default"
pygments_style = "friendly"
pygments_dark_style = "github-dark"

myst_enable_extensions = ["colon_fence", "deflist"]
myst_fence_as_directive = ["mermaid"]  # the syntax that GitHub also renders
myst_heading_anchors = 3

autodoc_member_order = "bysource"
autodoc_typehints = "signature"
autodoc_typehints_format = "short"
autodoc_use_legacy_class_based = False
python_maximum_signature_line_length = 130
add_module_names = False
toc_object_entries = False

html_theme = "furo"
html_title = "coord"
html_static_path = ["_static"]
html_css_files = ["coord.css"]
html_js_files = ["sidebar.js"]
html_search_scorer = str(Path(__file__).parent / "_static" / "search_order.js")
html_favicon = "_static/coord.svg"
html_copy_source = False
html_show_sourcelink = False
html_show_copyright = False
html_show_sphinx = False
html_theme_options = {
    "light_css_variables": {"color-brand-primary": "#0b6e66", "color-brand-content": "#0b6e66"},
    "dark_css_variables": {"color-brand-primary": "#57c7bb", "color-brand-content": "#57c7bb"},
}
