"""The rules that a machine can check: who imports whom, what the core may touch, how long things get.

Each rule lists its offenders, so that a failure reads like a review. ARCHITECTURE.md has the reasons.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PRODUCT = ("coord", "recipes", "demos", "pytest_coord", "benchmarks")
LINES_MAX = 700
FUNCTION_LINES_MAX = 50

TABLES = {"coord.wire.records"}
"""Modules that may be long because they are one list, as long as the protocol it writes down."""

BASE = ("coord.errors", "coord.limits")
MAY_IMPORT: dict[str, tuple[str, ...]] = {
    "coord": ("coord.public_names",),
    "coord.public_names": (
        "coord.client",
        "coord.errors",
        "coord.security.tls_settings",
        "coord.wire.records",
    ),
    "coord.__main__": ("coord",),
    "coord.errors": (),
    "coord.limits": (),
    "coord.listening": ("coord.limits", "coord.logs"),
    "coord.local_folder": ("coord.limits",),
    "coord.logs": (),
    "coord.opentelemetry": ("coord",),
    "coord.readable": (),
    "coord.saved_text": (),
    "coord.urgent_warning": (),
    "coord.security": (*BASE, "coord.saved_text", "coord.security"),
    "coord.config": (
        *(*BASE, "coord.config", "coord.saved_text", "coord.security"),
        "coord.wire.four_letter_words",
    ),
    "coord.wire": (*BASE, "coord.wire"),
    "coord.state": (*BASE, "coord.wire", "coord.state"),
    "coord.zab": (*BASE, "coord.wire", "coord.zab"),
    "coord.storage": (*BASE, "coord.readable", "coord.saved_text", "coord.wire", "coord.storage"),
    "coord.client": (
        *(*BASE, "coord.wire", "coord.client", "coord.security", "coord.urgent_warning"),
        "coord.local_folder",
    ),
    "coord.replica": (
        *(*BASE, "coord.config", "coord.logs", "coord.wire"),
        *("coord.state", "coord.zab", "coord.replica", "coord.security.sasl_settings"),
    ),
    "coord.server": (
        *(*BASE, "coord.config", "coord.listening", "coord.logs", "coord.wire", "coord.state"),
        "coord.local_folder",
        *("coord.zab", "coord.storage", "coord.replica", "coord.server", "coord.security"),
    ),
    "coord.operating": (
        *(
            *BASE,
            "coord.config",
            "coord.listening",
            "coord.local_folder",
            "coord.logs",
            "coord.readable",
            "coord.wire",
            "coord.state",
        ),
        *("coord.zab", "coord.storage", "coord.replica", "coord.server", "coord.security", "coord.operating"),
    ),
    "coord.operating.joining": (
        *(*BASE, "coord.config", "coord.listening", "coord.local_folder", "coord.logs", "coord.wire"),
        *("coord.storage", "coord.replica", "coord.server", "coord.operating", "coord.client"),
    ),
    "coord.web": (*BASE, "coord.listening", "coord.security", "coord.web"),
    "coord.console": (
        *("coord", *BASE, "coord.web", "coord.console", "coord.recipes", "coord.wire.records"),
        "coord.wire.digest_ids",
        *("coord.wire.server_status", "coord.client.hosts", "coord.cli.tls", "coord.cli.servers"),
        *("coord.cli.results", "coord.cli.subtrees", "coord.cli.timetables", "coord.cli.views"),
    ),
    "coord.operating.admin": (
        *(*BASE, "coord.config", "coord.listening", "coord.logs", "coord.security", "coord.replica"),
        *("coord.server", "coord.operating", "coord.wire", "coord.web", "coord.console"),
    ),
    "coord.cli": (
        *(
            "coord",
            "coord.__main__",
            "coord.cli",
            "coord.console",
            "coord.web",
            "coord.readable",
            "coord.saved_text",
            "coord.errors",
            "coord.limits",
            "coord.listening",
            "coord.wire.digest_ids",
            "coord.wire.frames",
            "coord.wire.jute",
            "coord.wire.paths",
            "coord.wire.records",
            "coord.wire.server_status",
            "coord.recipes",
            "coord.security.tls_context",
            "coord.security.tls_settings",
        ),
        *("coord.client.hosts", "coord.client.paths", "coord.client.four_letter_words"),
        *("coord.client.backup", "coord.state.image_reader", "coord.storage.backup_file"),
        *("coord.client.read_write_search", "coord.client.tls", "coord.client.tls_faults"),
    ),
    "coord.bridge": ("coord", "coord.errors", "coord.bridge", "coord.recipes", "coord.urgent_warning"),
    "coord.blocking": ("coord", "coord.errors", "coord.bridge", "coord.recipes"),
    "coord.aio": ("coord", "coord.errors", "coord.bridge", "coord.recipes"),
    "coord.contrib": ("coord", "coord.aio", "coord.blocking", "coord.contrib"),
    "coord.testing": (
        *(
            "coord",
            "coord.bridge",
            "coord.config",
            "coord.operating",
            "coord.server",
            "coord.storage.memory_log",
            "coord.testing",
        ),
    ),
    "pytest_coord": ("coord.errors", "coord.logs", "coord.testing", "pytest_coord"),
    "coord.recipes": ("coord", "coord.errors", "coord.recipes", "coord.urgent_warning"),
    "recipes": ("coord.recipes",),
    "demos": ("coord", "coord.errors", "coord.testing", "coord.logs", "coord.recipes", "demos"),
    "benchmarks.counted": ("coord.operating", "coord.server"),
    "benchmarks": (
        *("coord", "coord.aio", "coord.blocking", "coord.testing", "coord.recipes", "benchmarks"),
        *("coord.wire.records", "coord.wire.server_status", "coord.operating.commands.ensemble"),
    ),
}
"""For each part (the longest name that fits counts) the parts it may import; "coord" is its public names."""

CORE = (
    *(
        "coord.errors",
        "coord.limits",
        "coord.wire",
        "coord.state",
        "coord.zab",
        "coord.replica",
        "coord.security.tls_settings",
    ),
    *(
        "coord.security.digest_md5",
        "coord.security.jaas",
        "coord.security.principals",
        "coord.security.sasl_settings",
        "coord.operating.takeover.learner",
        "coord.operating.takeover.quorum_packets",
    ),
    *("coord.config.keys", "coord.config.properties", "coord.config.values", "coord.config.zookeeper_keys"),
    *(
        "coord.client.calls",
        "coord.client.session_lease",
        "coord.client.outage",
        "coord.client.session_proof",
        "coord.client.proof_requests",
        "coord.client.session",
        "coord.client.watch_table",
        "coord.client.requests",
        "coord.client.paths",
    ),
    *(
        "coord.operating.admin.commands",
        "coord.operating.admin.origins",
        "coord.operating.admin.readiness",
        "coord.operating.monitoring.role_metrics",
        "coord.server.time_of_day",
    ),
    *("coord.operating.monitoring.four_letter_words", "coord.cli.formats", "coord.cli.results"),
    *(
        "coord.cli.locks.deadline",
        "coord.cli.views.waiting_line",
        "coord.cli.servers.status",
        "coord.cli.quoting",
    ),
    *("coord.cli.bench.histogram", "coord.cli.bench.report", "coord.cli.bench.tally"),
    *("coord.cli.subtrees.walk_order", "coord.cli.subtrees.export_format"),
    *(
        "coord.recipes.znode_layouts.party",
        "coord.recipes.znode_layouts.queue",
        "coord.recipes.znode_layouts.semaphore",
        "coord.recipes.znode_layouts.timetable",
    ),
    *("coord.recipes.timetables.rules", "coord.recipes.timetables.schedules"),
    "coord.recipes.caches.tree",
    *("coord.contrib.beat_record", "coord.contrib.due_times", "coord.contrib.znode_names"),
    *("coord.recipes.kafka.records", "coord.recipes.kafka.requests", "coord.recipes.kafka.partition_rules"),
)
"""What only computes: no await, and none of these modules."""
WAITING = {"trio", "trio_util", "asyncio", "threading", "select", "selectors", "socket", "ssl", "subprocess"}
CHANCE = {"time", "random", "secrets", "uuid", "tempfile"}
FILES = {"os", "shutil", "fcntl", "mmap"}


@dataclass(frozen=True)
class Module:
    path: Path

    @property
    def name(self) -> str:
        parts = self.path.relative_to(ROOT).with_suffix("").parts
        return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)

    @cached_property
    def text(self) -> str:
        return self.path.read_text(encoding="utf-8")

    @cached_property
    def tree(self) -> ast.Module:
        return ast.parse(self.text)

    def is_in(self, *parts: str) -> bool:
        return any(self.name == part or self.name.startswith(part + ".") for part in parts)

    def length(self) -> int:
        """In lines, from where the contract and the imports end."""
        header = (ast.Import, ast.ImportFrom, ast.Expr)
        begin = next((node.lineno for node in self.tree.body if not isinstance(node, header)), 0)
        return len(self.text.splitlines()) - begin

    def imports(self, *, for_types: bool = True) -> Iterator[str]:
        """Without `for_types`, leave out those that only the type checker sees."""
        blocks = [node for node in ast.walk(self.tree) if isinstance(node, ast.If)]
        for_checker = {
            node
            for block in blocks
            if ast.unparse(block.test) == "TYPE_CHECKING" and not for_types
            for node in ast.walk(block)
        }
        for node in ast.walk(self.tree):
            if node in for_checker:
                continue
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                if node.level:  # installed, the demos have another name
                    assert self.is_in("demos"), f"{self.name} imports by relative path"
                    yield "demos"
                    continue
                yield from (_target(node.module or "", alias.name) for alias in node.names)


def _target(module: str, name: str) -> str:
    """`from coord import limits` means the module, `from coord import connect` the package."""
    full = f"{module}.{name}"
    return full if full in NAMES else module


def _modules(*folders: str) -> list[Module]:
    return [Module(path) for folder in folders for path in sorted((ROOT / folder).rglob("*.py"))]


MODULES = _modules(*PRODUCT)
NAMES = {module.name for module in MODULES}


def part_of(name: str) -> str:
    """The longest name in `MAY_IMPORT` that the module is or is in; "coord" has nothing in it."""
    fitting = [
        part for part in MAY_IMPORT if name == part or (name.startswith(part + ".") and part != "coord")
    ]
    return max(fitting, key=len, default="")


def may_import(module: Module, target: str) -> bool:
    allowed = MAY_IMPORT.get(part_of(module.name), ())
    return (
        any(target == part or (target.startswith(part + ".") and part != "coord") for part in allowed)
        or target == module.name
    )


# -- who imports whom -----------------------------------------------------------------------------------


def test_every_module_has_its_place() -> None:
    assert [module.name for module in MODULES if not part_of(module.name)] == []


def test_imports_go_one_way() -> None:
    offenders = [
        f"{module.name} imports {target}"
        for module in MODULES
        for target in module.imports()
        if target.split(".")[0] in PRODUCT and not may_import(module, target)
    ]
    assert offenders == []


def test_no_import_leads_back() -> None:
    """Whoever reads a module need not know those above it. Within a server, types count, too."""
    types_too = ("coord.replica", "coord.server")
    imports = {module.name: set(module.imports(for_types=module.is_in(*types_too))) for module in MODULES}
    assert circle_in(imports) == []


@pytest.mark.parametrize(
    ("imports", "circle"),
    [
        ({"a": {"b", "c"}, "b": {"c"}}, []),
        ({"a": {"b"}, "b": {"c"}, "c": {"b"}}, ["b", "c"]),
        ({"a": {"a"}}, ["a"]),
    ],
)
def test_circles_are_found(imports: Mapping[str, set[str]], circle: list[str]) -> None:
    assert sorted(set(circle_in(imports))) == circle


def circle_in(imports: Mapping[str, set[str]]) -> list[str]:
    """Modules that import each other, the first one again at the end; empty if there are none."""
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        return list(error.args[1])
    return []


def test_only_their_own_class_changes_replicas_and_connections() -> None:
    offenders = [
        f"{module.name}:{node.lineno} sets {ast.unparse(node)}"
        for module in MODULES
        if module.is_in("coord.replica", "coord.server", "coord.operating")
        and module.name != "coord.replica.stats"  # where `connection` has the statistics of one
        for node in ast.walk(module.tree)
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and re.search(r"(^|\b|_)(replica|connection)$", ast.unparse(node.value))
    ]
    assert offenders == []


def test_the_core_only_computes() -> None:
    """Storage may use files, and nothing else of the world."""
    offenders = []
    for module in MODULES:
        forbidden = WAITING | CHANCE | FILES if module.is_in(*CORE) else set()
        if module.is_in("coord.storage"):
            forbidden = WAITING | CHANCE
        offenders += [
            f"{module.name} imports {one}" for one in module.imports() if one.split(".")[0] in forbidden
        ]
        if forbidden and any(
            isinstance(node, ast.AsyncFunctionDef | ast.Await) for node in ast.walk(module.tree)
        ):
            offenders.append(f"{module.name} awaits")
    assert offenders == []


def test_the_core_exists() -> None:
    assert [part for part in CORE if not any(module.is_in(part) for module in MODULES)] == []


def test_only_the_command_line_and_those_who_draw_know_the_extra_cli() -> None:
    """Views and tables import rich only where they draw with it: without rich, they print lines."""
    offenders = [
        f"{module.name} imports {target}"
        for module in MODULES
        for target in module.imports()
        if target.split(".")[0] in {"click", "rich", "prompt_toolkit"}
        and not module.is_in("coord.cli", "demos._view", "benchmarks.table")
    ]
    assert offenders == []


# -- size, names, words -----------------------------------------------------------------------------------


def test_modules_stay_short() -> None:
    lengths = {module.name: module.length() for module in MODULES if module.name not in TABLES}
    assert {name: lines for name, lines in lengths.items() if lines > LINES_MAX} == {}


def test_functions_stay_short() -> None:
    offenders = [
        f"{module.name}.{node.name}: {lines} lines"
        for module in MODULES
        for node in ast.walk(module.tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and (lines := (node.end_lineno or 0) - node.lineno + 1) > FUNCTION_LINES_MAX
    ]
    assert offenders == []


def test_every_module_says_what_it_is_for() -> None:
    offenders = [module.name for module in MODULES if module.tree.body and not ast.get_docstring(module.tree)]
    assert offenders == []


def test_names_say_what_a_thing_is() -> None:
    files = [
        module.name for module in MODULES if re.search(r"\b(utils?|helpers?|common|misc)\b", module.name)
    ]
    classes = [
        f"{module.name}.{node.name}"
        for module in MODULES
        for node in ast.walk(module.tree)
        if isinstance(node, ast.ClassDef)
        and re.search(r"(Manager|Handler|Processor|Helper|Utils?)$", node.name)
    ]
    assert files + classes == []


def test_whoever_silences_a_checker_says_why() -> None:
    silenced = re.compile(r"#\s*(?:noqa|type:\s*ignore)(?::\s*[A-Z0-9, ]+|\[[\w, -]+\])?(?P<reason>.*)")
    offenders = [
        f"{module.path.relative_to(ROOT)}:{number}"
        for module in _modules(*PRODUCT, "tests")
        for number, line in enumerate(module.text.splitlines(), start=1)
        if (match := silenced.search(line)) and not re.search(r"\w{3}", match["reason"])
    ]
    assert [one for one in offenders if not one.startswith("tests/repository/test_tidy.py")] == []


# -- documents ----------------------------------------------------------------------------------------


DESIGN = sorted(page.relative_to(ROOT).as_posix() for page in (ROOT / "docs/design").glob("*.md"))


@pytest.mark.parametrize("document", ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", *DESIGN])
def test_documents_name_only_what_exists(document: str) -> None:
    """Files by their path or the end of it, folders by their path."""
    text = (ROOT / document).read_text(encoding="utf-8")
    paths = [path.relative_to(ROOT).as_posix() for path in _documented()]
    files = set(re.findall(r"(?<![\w/.:*<-])[\w./-]*\w\.(?:py|md|toml)\b(?!\w)", text))
    files = {name.removeprefix("../").removeprefix("../") for name in files}
    missing = [name for name in files if not any(f"/{path}".endswith(f"/{name}") for path in paths)]
    folders = set(re.findall(rf"(?<![\w/.-])(?:{'|'.join((*PRODUCT, 'tests'))})/(?:[\w-]+/)*", text))
    missing += [name for name in folders if not (ROOT / name).is_dir()]
    assert sorted(missing) == []


@pytest.mark.parametrize("document", ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", *DESIGN])
def test_links_between_documents_lead_somewhere(document: str) -> None:
    """Also those that the site does not have."""
    page = ROOT / document
    links = re.findall(r"\]\((?!https?:)([^)#]*)(?:#([^)]*))?\)", page.read_text(encoding="utf-8"))
    broken = [
        f"{file}#{anchor}"
        for file, anchor in links
        if not (target := page.parent / file if file else page).exists()
        or (anchor and anchor not in map(_anchor, _headings(target)))
    ]
    assert broken == []


def test_code_refers_to_sections_of_the_design_that_exist() -> None:
    """As in ``docs/design/sessions.md ("Local sessions")``."""
    reference = re.compile(r"(docs/design/\w+\.md)(?:,? \(?\"([^\"]+)\")?")
    found = [
        (module.name, *match)
        for module in _modules("coord", "tests")
        for match in reference.findall(module.text)
    ]
    assert len(found) > 5
    missing = [
        f"{name}: {page} {heading}"
        for name, page, heading in found
        if page not in DESIGN or (heading and heading not in _headings(ROOT / page))
    ]
    assert missing == []


def test_the_page_on_architecture_leads_to_every_page_of_the_design() -> None:
    text = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    assert [page for page in DESIGN if f"({page})" not in text and not page.endswith("/index.md")] == []


def _headings(page: Path) -> list[str]:
    return re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)


def _anchor(heading: str) -> str:
    """As GitHub and the site make it."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def _documented() -> Iterator[Path]:
    yield from ROOT.glob("*.*")
    for folder in (*PRODUCT, "docs", "tests", ".ci"):
        yield from (path for path in (ROOT / folder).rglob("*.*") if path.is_file())
