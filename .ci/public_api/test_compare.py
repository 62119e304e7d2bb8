"""Checks compare.py on two small crates, and so also on the installed rustdoc's JSON format."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

TOOLS = Path(__file__).resolve().parent

# The source of a module, a text in it, and its replacement.
BREAKING = {
    "new_field": ("pub struct S { pub a: u8 }", "u8", "u8, pub b: u8"),
    "new_private_field": ("pub struct S { pub a: u8 }", "u8", "u8, b: u8"),
    "new_tuple_field": ("pub struct S(pub u8);", "u8", "u8, u8"),
    "field_type": ("pub struct S { pub a: Vec<u8>, b: i8 }", "u8", "u16"),
    "new_variant": ("pub enum E { A }", "A", "A, B"),
    "removed_variant": ("#[non_exhaustive] pub enum E { A, B }", ", B", ""),
    "variant_field": ("#[non_exhaustive] pub enum E { A { a: u8 } }", "u8", "u8, b: u8"),
    "now_non_exhaustive": ("pub enum E { A }", "pub", "#[non_exhaustive] pub"),
    "required_method": ("pub trait T {}", "{}", "{ fn f(&self); }"),
    "removed_default": ("pub trait T { fn f(&self) {} }", "{}", ";"),
    "supertrait": ("pub trait T {}", "T", "T: Send"),
    "not_dyn": ("pub trait T {}", "{}", "{ fn f<A>(&self) {} }"),
    "argument": ("pub fn f(a: &u8) {}", "&", "&mut "),
    "bound": ("pub fn f(a: impl Clone) {}", "Clone", "Copy"),
    "now_async": ("pub fn f() {}", "fn", "async fn"),
    "not_const": ("pub const fn f() {}", "const", ""),
    "array_length": ("pub const C: [u8; 1] = [0; 1];", "1", "2"),
    "private_method": ("pub struct S; impl S { pub fn f() {} }", "pub fn", "pub(crate) fn"),
    "removed_derive": ("#[derive(Clone, Copy)] pub struct S;", ", Copy", ""),
    "not_send": ("pub struct S(u8);", "u8", "*const u8"),
    "hidden_reexport": ("#[doc(hidden)] pub use base::Moved;", "pub", ""),
    "glob_reexport": ("pub use base::*;", "*", "Moved"),
    "module_reexport": ("pub use base::wide as m;", "wide", "narrow"),
    "moved_and_changed": ("pub struct Moved {}", "struct Moved {}", "use base::Moved;"),
    "unexported": ("mod m { pub struct U(pub u8); } pub fn f(u: m::U) {}", "u8", "u16"),
}
COMPATIBLE = {
    "new_item": ("pub fn f() {}", "{}", "{} pub fn g() {}"),
    "argument_name": ("pub fn f(a: u8) {}", "a:", "b:"),
    "opaque_struct": ("pub struct S { a: u8 }", "u8", "u8, pub b: u8"),
    "open_struct": ("#[non_exhaustive] pub struct S { pub a: u8 }", "u8", "u8, pub b: u8"),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "A", "A, B"),
    "provided_method": ("pub trait T {}", "{}", "{ fn f(&self) {} }"),
    "renamed": ("pub struct Old; pub fn f(a: Old) {}", "Old;", "N; pub use N as Old;"),
    "other_crate": ("pub struct New(pub u8);", "struct New(pub u8)", "use base::New"),
}
BASE = """
    mod private { pub struct Moved { pub a: u8 } }
    pub use private::Moved;
    pub mod wide { pub fn f() {} }
    pub mod narrow {}
"""


def document(folder: Path, base: str, modules: dict[str, str]) -> None:
    def run(source: str, *command: str | Path) -> None:
        arguments = [*command, "--edition=2024", "--crate-type=lib", "-Awarnings", "-"]
        environment = os.environ | {"JSON_FOLDER": str(folder)}
        subprocess.run(arguments, input=source.encode(), cwd=folder, env=environment, check=True)

    folder.mkdir()
    top = "\n".join(f"pub mod {name} {{ {source} }}" for name, source in modules.items())
    run(base, "rustc", "--crate-name=base", "--emit=metadata")
    run(base, TOOLS / "rustdoc-json", "--crate-name=base")
    run(top, TOOLS / "rustdoc-json", "--crate-name=top", "--extern=base=libbase.rmeta")


def compare(cases: dict[str, tuple[str, str, str]]) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory() as folder:
        released, current = Path(folder, "released"), Path(folder, "current")
        document(released, BASE, {name: source for name, (source, _, _) in cases.items()})
        changed = {name: source.replace(old, new) for name, (source, old, new) in cases.items()}
        document(current, BASE + "pub struct New(pub u8);", changed)
        command = [sys.executable, str(TOOLS / "compare.py"), str(released), str(current)]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)


class CompareTest(unittest.TestCase):
    def test_each_breaking_change_is_reported(self) -> None:
        result = compare(BREAKING)
        self.assertEqual(result.returncode, 1)
        # A type without a public path is reported under `_`.
        report = result.stdout.replace("top::_::", "top::unexported::")
        self.assertEqual([name for name in BREAKING if f"top::{name}::" not in report], [])

    def test_compatible_changes_pass(self) -> None:
        result = compare(COMPATIBLE)
        self.assertEqual(result.returncode, 0, result.stdout)


if __name__ == "__main__":
    unittest.main()
