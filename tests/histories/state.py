"""Reads a database's catalog and rows in a form that is the same on both servers.

The state must tell apart any two serial orders that a later history could tell apart.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from .catalog import FIRST_USER_OID, Catalog, read_catalog
from .connection import USER, Connection
from .model import Result

MISSING = "<missing>"


@dataclass
class State:
    catalog: Catalog
    facts: frozenset[str] = frozenset()
    rows: dict[str, Result] = field(default_factory=dict)
    # The table and the definition of each constraint and index.
    constraints: list[tuple[str, str]] = field(default_factory=list)


class Names(dict[str, str]):
    """Names by object id."""

    def __missing__(self, oid: str) -> str:
        return MISSING


def operands(expression: str) -> str:
    """The generated names and the numbers in an expression, whose layout differs by server."""
    return " ".join(re.findall(r"\b(?:[a-z]\d?|\d+)\b", expression))


def privileges(acl: str, owner: str, default: str = "") -> str:
    """The owner and the privileges of others. The generator never changes the owner's own."""
    items = (item.partition("/")[0] for item in (acl or default).strip("{}").split(","))
    granted = sorted(item for item in items if item and not item.startswith(f"{owner}="))
    return f"owner {owner}, privileges {granted}"


class Description:
    """Turns the rows of the catalogs into facts without object ids."""

    def __init__(self, catalog: Catalog) -> None:
        self.catalog = catalog
        self.constraints: list[tuple[str, str]] = []
        self.roles = Names(
            (oid, name)
            for oid, name, _ in catalog["pg_roles"]
            if re.fullmatch(f"role_.|{USER}", name)
        )
        self.schemas = Names((oid, name) for oid, name, *_ in catalog["pg_namespace"])
        self.types = Names(
            (oid, f"{self.schemas[schema]}.{name}")
            for oid, name, schema, kind, _ in catalog["pg_type"]
            if kind in "de"
        )
        self.kinds = {oid: kind for oid, _, _, kind, *_ in catalog["pg_class"]}
        self.relations = Names(
            (oid, f"{self.schemas[schema]}.{name}")
            for oid, name, schema, kind, *_ in catalog["pg_class"]
            if kind != "i" and self._is_generated(schema) and name != "barrier"
        )
        self.columns = Names(
            (f"{oid}.{number}", f"{self.relations[oid]}.{name}")
            for oid, number, name, type_, *_ in sorted(
                catalog["pg_attribute"], key=lambda r: int(r[1])
            )
            if oid in self.relations and self.kinds[oid] != "S" and int(number) > 0 and type_ != "0"
        )

    def _is_generated(self, schema: str) -> bool:
        return not self.schemas[schema].startswith(("pg_", "information_schema", "meridian"))

    def facts(self) -> set[str]:
        parts = (
            self.of_roles,
            self.of_objects,
            self.of_relations,
            self.of_columns,
            self.of_constraints,
        )
        return {fact for part in parts for fact in part()}

    def of_roles(self) -> Iterator[str]:
        for oid, name, inherits in self.catalog["pg_roles"]:
            if oid in self.roles:
                yield f"role {name}: inherits {inherits}"
        for role, member in self.catalog["pg_auth_members"]:
            if role in self.roles or member in self.roles:
                yield f"role {self.roles[role]}: member {self.roles[member]}"

    def of_objects(self) -> Iterator[str]:
        for oid, name, owner, acl in self.catalog["pg_namespace"]:
            if self._is_generated(oid) and name != "public":
                yield f"schema {name}: {privileges(acl, self.roles[owner])}"
        for oid, _, _, kind, owner in self.catalog["pg_type"]:
            if oid in self.types:
                yield f"type {self.types[oid]}: kind {kind}, owner {self.roles[owner]}"
        for oid, label in self.catalog["pg_enum"]:
            yield f"type {self.types[oid]}: label {label}"
        for name, schema, owner, acl, source in self.catalog["pg_proc"]:
            if self._is_generated(schema):
                access = privileges(acl, self.roles[owner], "=X")
                yield f"routine {self.schemas[schema]}.{name}: {access}, {source.strip()}"

    def of_relations(self) -> Iterator[str]:
        for oid, _, _, kind, owner, acl in self.catalog["pg_class"]:
            if name := self.relations.get(oid):
                yield f"relation {name}: kind {kind}, {privileges(acl, self.roles[owner])}"
        for oid, query in self.catalog["pg_rewrite"]:
            yield f"view {self.relations[oid]}: {sorted(set(operands(query).split()))}"
        for oid, start, increment in self.catalog["pg_sequence"]:
            yield f"sequence {self.relations[oid]}: start {start}, increment {increment}"
        for oid, table, number in self.catalog["pg_depend"]:
            if self.kinds.get(oid) == "S":
                column = self.columns[f"{table}.{number}"]
                yield f"sequence {self.relations[oid]}: owned by {column}"
        for oid, number, text in self.catalog["pg_description"]:
            if name := self.relations.get(oid):
                yield f"comment on {self.columns.get(f'{oid}.{number}', name)}: {text}"

    def of_columns(self) -> Iterator[str]:
        for oid, number, name, type_, not_null, identity in self.catalog["pg_attribute"]:
            if column := self.columns.get(f"{oid}.{number}"):
                type_name = type_ if int(type_) < FIRST_USER_OID else self.types[type_]
                yield f"column {column}: type {type_name}, not null {not_null} {identity}"
                if not_null == "t":
                    self.constraints.append((self.relations[oid], f"NOT NULL ({name})"))
        for oid, number, expression in self.catalog["pg_attrdef"]:
            # A regclass is shown as a number if its relation does not exist.
            value = MISSING if re.search(r"nextval\('\d", expression) else operands(expression)
            yield f"column {self.columns[f'{oid}.{number}']}: default {value}"

    def of_constraints(self) -> Iterator[str]:
        for oid, domain, name, definition in self.catalog["pg_constraint"]:
            if domain in self.types:
                yield f"type {self.types[domain]}: check {operands(definition)}"
            elif table := self.relations.get(oid):
                self.constraints.append((table, definition))
                text = operands(definition) if definition.startswith("CHECK") else definition
                yield f"constraint {name} on {table}: {text}"
        for oid, valid, definition in self.catalog["pg_index"]:
            if table := self.relations.get(oid):
                self.constraints.append((table, definition))
                yield f"index: {re.sub('[()]', '', definition)}, valid {valid}"


def read_state(connection: Connection, catalog: Catalog | None = None) -> State:
    catalog = catalog or read_catalog(connection)
    names = Description(catalog)
    facts = names.facts()
    rows = {}
    for oid, table in names.relations.items():
        if names.kinds[oid] == "r" and MISSING not in table:
            rows[table] = connection.run(f"SELECT * FROM {table}")
            facts.add(f"rows of {table} ({', '.join(rows[table].columns)}): {rows[table]}")
    return State(catalog, frozenset(facts), rows, names.constraints)
