"""Reports breaking changes between two folders of rustdoc JSON: compare.py RELEASED CURRENT.

An API is reduced to facts that a caller can rely on, and every released fact must still hold:

- each public path, including hidden ones and re-exports from other crates of the workspace;
- the signatures of functions, the types of fields and constants, and generic parameters;
- the complete field list of a struct or variant that callers can construct;
- the complete variant list of an enum that callers can match exhaustively;
- the items that a trait requires, its supertraits, and its use as `dyn`;
- trait implementations, including `Send` and `Sync`.

Signatures are compared literally, so a relaxed bound, a renamed generic parameter or a type that
has become an alias is reported too. Rename a type with `pub use New as Old`. These are not checked:
values of constants and discriminants, rules of macros, auto traits of `async fn` and `impl Trait`
results, items behind features, and versions of dependencies whose types appear in the API.

cargo-semver-checks is not used because it analyzes one crate at a time and exempts `#[doc(hidden)]`
items, while the `compat` modules consist of hidden re-exports, many of them from other crates.
"""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
Value = str | frozenset[str]
Facts = Iterator[tuple[str, Value]]

# The other auto traits are unstable or advisory, and follow from any change of a private field.
AUTO_TRAITS = {"Send", "Sync", "Unpin"}
# With an error type, this alias is the standard `Result`.
DATAFUSION_RESULT = "datafusion_common::error::Result"
VALUE_KINDS = {"function", "constant", "static"}


@dataclass(frozen=True)
class Ref:
    """An item's ID in the JSON of one crate."""

    crate: str
    id: str

    def sibling(self, other: int) -> "Ref":
        return Ref(self.crate, str(other))


def tagged(value: Json) -> tuple[str, Json]:
    """Splits a serialized Rust enum into its variant and its contents."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Workspace:
    """The items of all crates, and the public paths that lead to them."""

    def __init__(self, folder: Path) -> None:
        files = sorted(folder.glob("*.json"))
        if not files:
            raise FileNotFoundError(f"no rustdoc JSON in {folder}")
        self.crates = {file.stem: json.loads(file.read_bytes()) for file in files}
        self.definitions = {
            (summary["kind"], *summary["path"]): Ref(name, number)
            for name, crate in self.crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        self.paths: dict[str, Ref] = {}
        for name, crate in self.crates.items():
            self.add_paths(name, Ref(name, str(crate["root"])), ())

    def item(self, ref: Ref) -> Json:
        """The item, or None if it is private or belongs to another crate."""
        item = self.crates[ref.crate]["index"].get(ref.id)
        return item if item and item["crate_id"] == 0 else None

    def summary(self, ref: Ref) -> Json:
        return self.crates[ref.crate]["paths"].get(ref.id)

    def kind(self, ref: Ref) -> str:
        item = self.item(ref)
        return tagged(item["inner"])[0] if item else str(self.summary(ref)["kind"])

    def resolve(self, ref: Ref) -> Ref:
        """Follows a reference into the workspace crate that defines the item."""
        summary = self.summary(ref)
        return self.definitions.get((summary["kind"], *summary["path"]), ref) if summary else ref

    def exports(self, parent: Ref, visited: tuple[Ref, ...] = ()) -> dict[tuple[str, bool], Ref]:
        """The contents of a module or enum by name and namespace. Explicit names shadow globs."""
        if parent in visited or not self.item(parent):
            return {}
        _, contents = tagged(self.item(parent)["inner"])
        explicit, globbed = {}, {}
        for ref in map(parent.sibling, contents.get("items", contents.get("variants"))):
            item = self.item(ref)
            name = item["name"]
            if use := item["inner"].get("use"):
                name, ref = use["name"], self.resolve(parent.sibling(use["id"]))
                if use["is_glob"]:
                    globbed.update(self.exports(ref, (*visited, parent)))
                    continue
            explicit[name, self.kind(ref) in VALUE_KINDS] = ref
        return globbed | explicit

    def add_paths(self, path: str, ref: Ref, parents: tuple[Ref, ...]) -> None:
        self.paths[f"{self.kind(ref)} {path}"] = ref
        if self.kind(ref) == "module" and ref not in parents:
            for (name, _), child in self.exports(ref).items():
                self.add_paths(f"{path}::{name}", child, (*parents, ref))


class Api:
    """The facts of a workspace. An item is named by its shortest released path, so it may move."""

    def __init__(self, workspace: Workspace, released: Workspace) -> None:
        self.workspace = workspace
        self.names: dict[Ref, str] = {}
        self.facts: dict[str, Value] = {}
        for path in sorted(workspace.paths, key=lambda p: (p not in released.paths, len(p), p)):
            ref = workspace.paths[path]
            if workspace.item(ref):
                self.names.setdefault(ref, path.split()[1])
            # Two paths to one type must remain interchangeable.
            is_type = workspace.kind(ref) not in {"module", *VALUE_KINDS}
            self.facts[path] = self.name(ref) if is_type else ""
        self.pending = [(path.split()[1], ref) for path, ref in workspace.paths.items()]
        while self.pending:
            name, ref = self.pending.pop()
            if workspace.item(ref) and (
                self.names[ref] == name or workspace.kind(ref) in VALUE_KINDS
            ):
                self.facts.update(self.describe(name, ref))

    def name(self, ref: Ref) -> str:
        if ref not in self.names:
            item = self.workspace.item(ref)
            if not item:
                summary = self.workspace.summary(ref)
                return "::".join(summary["path"]) if summary else "(private)"
            # The type has no public path, but callers can reach it through a signature.
            self.names[ref] = f"{ref.crate}::_::{item['name']}"
            self.pending.append((self.names[ref], ref))
        return self.names[ref]

    def render(self, owner: Ref, value: Json) -> str:
        """Writes a type, bound or signature without IDs and without the names of arguments."""

        def render(part: Json) -> str:
            return self.render(owner, part)

        match value:
            case {"id": number, "args": arguments}:
                name = self.name(self.workspace.resolve(owner.sibling(number)))
                if name == DATAFUSION_RESULT and len(arguments["angle_bracketed"]["args"]) == 2:
                    name = "core::result::Result"
                return name + render(arguments)
            case {"angle_bracketed": {"args": arguments, "constraints": constraints}}:
                return f"<{render(arguments + constraints)}>" if arguments or constraints else ""
            case {"inputs": inputs, "output": output, "is_c_variadic": _}:
                types = [f"{'self: ' * (name == 'self')}{render(type_)}" for name, type_ in inputs]
                return f"fn({', '.join(types)}) -> {render(output) or '()'}"
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": mutable, "type": type_}}:
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' * mutable}{render(type_)}"
            case {"kind": {"type": {"is_synthetic": True}}}:
                return ""  # `impl Trait`, which also appears among the arguments.
            case {"tuple": elements}:
                return f"({render(elements)})"
            case {"resolved_path": part} | {"primitive": part} | {"generic": part}:
                return render(part)
            case {"type": part} if len(value) == 1:
                return render(part)
            case dict():
                return " ".join(f"{key}({render(part)})" for key, part in value.items() if part)
            case list():
                return ", ".join(filter(None, map(render, value)))
        return "" if value is None else str(value)

    def describe(self, name: str, ref: Ref) -> Facts:
        item = self.workspace.item(ref)
        kind, inner = tagged(item["inner"])
        match kind:
            case "module" | "macro" | "proc_macro":
                pass
            case "function":
                qualifiers = [word for word in ("async", "unsafe") if inner["header"][f"is_{word}"]]
                signature = [*qualifiers, inner["sig"], inner["generics"]]
                yield f"{name}: signature", self.render(ref, signature)
                if inner["header"]["is_const"]:
                    yield f"{name}: const", ""
            case "constant" | "static" | "assoc_const" | "assoc_type" | "type_alias":
                parts = [inner.get(key) for key in ("type", "generics", "bounds")]
                yield f"{name}: type", self.render(ref, parts)
            case "struct_field":
                yield f"{name}: field", self.render(ref, inner)
            case "variant":
                yield from self.fields(name, ref, inner["kind"])
            case "struct":
                yield f"{name}: generics", self.render(ref, inner["generics"])
                yield from self.fields(name, ref, inner["kind"])
                yield from self.implementations(ref, inner["impls"])
            case "enum":
                yield f"{name}: generics", self.render(ref, inner["generics"])
                yield from self.members(name, ref, inner["variants"])
                if "non_exhaustive" not in item["attrs"]:
                    yield f"{name}: exhaustive variants", self.member_names(ref, inner["variants"])
                yield from self.implementations(ref, inner["impls"])
            case "trait":
                yield from self.trait(name, ref, inner)
            case _:
                raise NotImplementedError(f"{name}: no rules for items of kind {kind}")

    def members(self, name: str, owner: Ref, numbers: list[int]) -> Facts:
        for ref in map(owner.sibling, numbers):
            if item := self.workspace.item(ref):
                yield from self.describe(f"{name}::{item['name']}", ref)

    def member_names(self, owner: Ref, numbers: list[int]) -> frozenset[str]:
        return frozenset(self.workspace.item(owner.sibling(number))["name"] for number in numbers)

    def fields(self, name: str, ref: Ref, layout: Json) -> Facts:
        shape, contents = tagged(layout)
        if isinstance(contents, dict):
            fields, has_private = contents["fields"], contents["has_stripped_fields"]
        else:
            fields = contents or []
            has_private = None in fields
        yield name, ""
        yield from self.members(name, ref, fields)
        if not has_private and "non_exhaustive" not in self.workspace.item(ref)["attrs"]:
            yield f"{name}: constructor", shape
            yield f"{name}: exhaustive fields", self.member_names(ref, fields)

    def trait(self, name: str, ref: Ref, trait: Json) -> Facts:
        def is_required(number: int) -> bool:
            kind, inner = tagged(self.workspace.item(ref.sibling(number))["inner"])
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]
            return not inner[default]

        header = {key: trait[key] for key in ("is_unsafe", "generics", "bounds")}
        yield f"{name}: bounds", self.render(ref, header)
        required = list(filter(is_required, trait["items"]))
        yield f"{name}: required items", self.member_names(ref, required)
        if trait["is_dyn_compatible"]:
            yield f"{name}: use as dyn", ""
        yield from self.members(name, ref, trait["items"])
        yield from self.implementations(ref, trait["implementations"])

    def implementations(self, ref: Ref, numbers: list[int]) -> Facts:
        for item in filter(None, map(self.workspace.item, map(ref.sibling, numbers))):
            block = item["inner"]["impl"]
            if block["blanket_impl"] or block["is_negative"]:
                continue
            if block["is_synthetic"] and block["trait"]["path"] not in AUTO_TRAITS:
                continue
            target = self.render(ref, [block["for"], block["generics"]])
            if not block["trait"]:
                yield from self.members(target, ref, block["items"])
                continue
            header = f"impl {self.render(ref, block['trait'])} for {target}"
            yield header, ""
            # The trait determines the signatures of the methods, but not the associated types.
            types = [
                n for n in block["items"] if self.workspace.kind(ref.sibling(n)) == "assoc_type"
            ]
            yield from self.members(header, ref, types)


def breaking_changes(released: Workspace, current: Workspace) -> Iterator[str]:
    facts = Api(current, released).facts
    for subject, old in sorted(Api(released, released).facts.items()):
        new = facts.get(subject)
        if new is None:
            yield f"{subject}: removed"
        elif isinstance(old, frozenset) and isinstance(new, frozenset):
            # A removed member is reported through its own fact.
            if new - old:
                yield f"{subject}: added {', '.join(sorted(new - old))}"
        elif new != old:
            yield f"{subject}: changed\n    from {old}\n    to   {new}"


def main(released_folder: str, current_folder: str) -> int:
    released = Workspace(Path(released_folder))
    changes = list(breaking_changes(released, Workspace(Path(current_folder))))
    scope = f"{len(released.paths)} public paths of {len(released.crates)} crates"
    print(*changes, f"{len(changes)} breaking changes in {scope}", sep="\n")
    return 1 if changes else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
