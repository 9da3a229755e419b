"""Prints what the package quorumlock in the given directory exports, one fact per line."""

import ast
import inspect
import sys

sys.path.insert(0, sys.argv[1])
import quorumlock


def public(name):
    return not name.startswith("_") or name in {"__init__", "__enter__", "__exit__", "__aenter__", "__aexit__"}


def print_parameters(name, function):
    for position, p in enumerate(inspect.signature(function).parameters.values()):
        if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD):
            print(f"{name} takes {p.name} at position {position}")
        if p.kind in (p.KEYWORD_ONLY, p.POSITIONAL_OR_KEYWORD):
            print(f"{name} takes {p.name} by keyword")
        if p.default is not p.empty:
            print(f"{name} does not require {p.name}")


def members(cls):
    """Includes the fields of a dataclass and the attributes that methods assign, which the class itself lacks."""
    names = set(vars(cls)) | set(inspect.get_annotations(cls))
    for node in ast.walk(ast.parse(inspect.getsource(cls))):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and getattr(node.value, "id", "") == "self":
            names.add(node.attr)
    return names


# Callers never construct these, so their constructors may change.
RETURNED_ONLY = {"Acquisition", "Hold"}

for name in quorumlock.__all__:
    print(name)
    value = getattr(quorumlock, name)
    if inspect.isfunction(value):
        print_parameters(name, value)
    if not inspect.isclass(value):
        continue
    for base in value.__mro__[1:]:
        print(f"{name} extends {base.__name__}")
    own = [c for c in value.__mro__ if c.__module__.startswith("quorumlock")]
    for member in filter(public, set().union(*map(members, own))):
        if member == "__init__" and name in RETURNED_ONLY:
            continue
        print(f"{name}.{member}")
        if inspect.isfunction(function := getattr(value, member, None)) and member not in {"__exit__", "__aexit__"}:
            print_parameters(f"{name}.{member}", function)
