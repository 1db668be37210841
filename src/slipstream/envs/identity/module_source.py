"""What the source of a module says about its variables: their defaults, and the code that changes them."""

from __future__ import annotations

import ast
import functools
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from types import ModuleType

from slipstream.config.user_code.pinned_sources import read_code
from slipstream.system.syntax_trees import parse_text

Variable = tuple[str, str]  # the class, which is empty for one of the module, and the name
Function = ast.FunctionDef | ast.AsyncFunctionDef
MUTATORS = ("update", "append", "extend", "add", "insert", "pop", "clear", "remove", "setdefault", "fill")
ALWAYS = ""  # stands for a function that any environment may run, such as a method


@dataclass
class ModuleSource:
    """The findings. A function is listed by its name, or as `ALWAYS`.

    Attributes:
        literals: the values that the source states in full.
        computed: the variables whose values come from a call.
        computed_arguments: the parameters and fields whose defaults do, or name such a variable.
        binders: the functions that rebind a variable, by whether it is a class's, and its name.
        mutators: the functions that change a value in place, by its name.
        adjusted: the attributes and the values that the import changes, also those of other modules.
        counters: the names to which a function adds.
    """

    literals: dict[Variable, object] = field(default_factory=dict)
    computed: set[Variable] = field(default_factory=set)
    computed_arguments: set[str] = field(default_factory=set)
    binders: dict[tuple[bool, str], set[str]] = field(default_factory=lambda: defaultdict(set))
    mutators: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    adjusted: set[str] = field(default_factory=set)
    counters: set[str] = field(default_factory=set)


def read_text(module: ModuleType) -> bytes:
    """Read a module's file; empty if it has none."""
    file = vars(module).get("__file__") or ""
    with suppress(OSError):
        return read_code(file) if file.endswith(".py") else b""
    return b""


def read_source(module: ModuleType) -> ModuleSource:
    """Analyze a module's file as it is now."""
    return _analyze_source(read_text(module))


def parse_source(text: bytes | str) -> ast.Module:
    """Parse source; that with an error counts as empty."""
    with suppress(SyntaxError, ValueError):
        return parse_text(text)
    return ast.Module([], [])


@functools.lru_cache(256)
def _analyze_source(text: bytes) -> ModuleSource:
    tree = parse_source(text)
    source = ModuleSource()
    classes = {node.name: node.body for node in tree.body if isinstance(node, ast.ClassDef)}
    for owner, body in {"": tree.body, **classes}.items():
        _note_defaults(source, owner, body)
    at_import = [node for statement in tree.body for node in _walk_import(statement)]
    run_at_import = {name_node(node) for node in at_import}
    for function in ast.walk(tree):
        if isinstance(function, Function):
            is_method = [argument.arg for argument in function.args.args[:1]] == ["self"]
            _note_changes(source, function, ALWAYS if is_method or function.name in run_at_import else function.name)
    _drop_adjusted_literals(source, at_import)
    _note_computed_arguments(source, tree)
    return source


def _walk_import(node: ast.AST) -> Iterator[ast.AST]:
    """Walk what an import executes."""
    is_guarded = isinstance(node, ast.If) and "__main__" in ast.unparse(node.test)
    if isinstance(node, Function) or is_guarded:
        return
    yield node
    for child in ast.iter_child_nodes(node):
        yield from _walk_import(child)


def _note_defaults(source: ModuleSource, owner: str, body: list[ast.stmt]) -> None:
    for statement in body:
        if not isinstance(statement, ast.Assign | ast.AnnAssign):
            continue
        for name, expression in _list_assignments(statement):
            with suppress(ValueError, TypeError):
                source.literals[owner, name] = ast.literal_eval(expression)
            if any(isinstance(node, ast.Call) for node in ast.walk(expression)):
                source.computed.add((owner, name))


def _note_computed_arguments(source: ModuleSource, tree: ast.Module) -> None:
    computed = {name for _, name in source.computed}
    for node in ast.walk(tree):
        defaults: list[tuple[str, ast.expr | None]] = []
        if isinstance(node, ast.arguments):
            positional = [each.arg for each in (*node.posonlyargs, *node.args)]
            defaults += zip(reversed(positional), reversed(node.defaults), strict=False)
            defaults += zip((each.arg for each in node.kwonlyargs), node.kw_defaults, strict=True)
        elif isinstance(node, ast.AnnAssign):
            defaults += _list_assignments(node)
        for name, default in defaults:
            parts = ast.walk(default) if default is not None else ()
            if any(isinstance(part, ast.Call) or name_node(part) in computed for part in parts):
                source.computed_arguments.add(name)


def _list_assignments(node: ast.Assign | ast.AnnAssign) -> Iterator[tuple[str, ast.expr]]:
    """Each name that a statement binds, with its expression."""
    if node.value is None:
        return
    for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
        names = target.elts if isinstance(target, ast.Tuple) else [target]
        values = node.value.elts if isinstance(node.value, ast.Tuple) and len(names) > 1 else [node.value] * len(names)
        yield from zip(map(ast.unparse, names), values, strict=False)


def _drop_adjusted_literals(source: ModuleSource, at_import: list[ast.AST]) -> None:
    """A literal is no default if the import goes on to change the variable."""
    bound = [name_node(node) for node in at_import if isinstance(getattr(node, "ctx", None), ast.Store)]
    changed = {name_node(part) for node in at_import for part in list_changed_parts(node)}
    stored = (node for node in at_import if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store))
    source.adjusted = changed | {node.attr for node in stored}
    changed |= {node.asname or node.name for node in at_import if isinstance(node, ast.alias)}
    stated = [name for _, name in source.literals]
    for owner, name in list(source.literals):
        if name in changed or "*" in changed or bound.count(name) > stated.count(name):
            del source.literals[owner, name]


def _note_changes(source: ModuleSource, function: Function, label: str) -> None:
    for node in ast.walk(function):
        if isinstance(node, ast.Global):
            for name in node.names:
                source.binders[False, name].add(label)
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and name_node(node.value) != "self":
            source.binders[True, node.attr].add(label)
        if isinstance(node, ast.AugAssign):
            source.counters.add(name_node(node.target))
        for part in list_changed_parts(node):
            source.mutators[name_node(part)].add(label)


def name_node(node: ast.AST) -> str:
    """Return the last name of `a` or `a.b`; empty for any other node."""
    if isinstance(node, ast.Name):
        return node.id
    return node.attr if isinstance(node, ast.Attribute) else ""


def list_changed_parts(node: ast.AST) -> Iterator[ast.expr]:
    """List the values that a node changes in place: `a.b` and `a` for `a.b[0] = 1`, or for `a.b.append(1)`."""
    if not isinstance(node, ast.Attribute | ast.Subscript):
        return
    if isinstance(node.ctx, ast.Load) and name_node(node) not in MUTATORS:
        return
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
        yield node
