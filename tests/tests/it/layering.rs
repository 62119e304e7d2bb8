//! Who may import whom (ARCHITECTURE.md), checked against the manifests and the sources.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use meridian_tests::support::workspace;

/// Each crate's folder, and the folders of the crates that it may use. A folder includes the crates
/// inside it.
const ALLOWED: [(&str, &[&str]); 16] = [
    ("truetime", &[]),
    ("truetime/macros", &[]),
    ("storage", &["truetime"]),
    ("replication", &["truetime", "storage"]),
    // Its tests use the lab's checkers.
    ("txn", &["truetime", "storage", "replication", "lab"]),
    ("sql/types", &["truetime", "storage"]),
    ("sql/parser", &["sql/types"]),
    ("sql/catalog", &["truetime", "storage", "txn", "sql/types", "sql/parser"]),
    ("sql/functions", &["truetime", "sql/types", "sql/parser"]),
    ("sql", &["truetime", "storage", "replication", "txn", "sql"]),
    ("lab", &[]),
    // Its configuration files list regions as the lab's experiment files do.
    ("server/node", &["truetime", "storage", "replication", "txn", "sql", "lab"]),
    ("server/harness", &["truetime", "storage", "replication", "txn", "sql", "lab", "server/node"]),
    (
        "server/console",
        &["truetime", "replication", "txn", "sql", "lab", "server/node", "server/harness"],
    ),
    ("server", &["truetime", "storage", "replication", "txn", "sql", "lab", "server"]),
    ("tests", &["truetime", "storage", "replication", "txn", "sql", "lab", "server"]),
];

/// A third-party crate that defines a layer, and the one folder whose sources may name it.
const OWNED: [(&str, &str); 9] = [
    ("redb", "storage"),
    ("openraft", "replication"),
    ("tonic", "replication/src/net"),
    ("prost", "replication/src/net"),
    ("datafusion", "sql"),
    ("datafusion_proto", "sql"),
    ("sqlparser", "sql"),
    ("arrow", "sql"),
    ("pgwire", "server/node"),
];

/// The tables of dependencies in a manifest.
const TABLES: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

fn manifest(folder: &str) -> toml::Table {
    let path = workspace().join(folder).join("Cargo.toml");
    let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    text.parse().unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

fn dependencies(folder: &str) -> Vec<String> {
    let manifest = manifest(folder);
    assert!(!manifest.contains_key("target"), "{folder}: dependencies per target are not checked");
    let tables = TABLES.iter().filter_map(|name| manifest.get(*name)?.as_table());
    tables.flat_map(toml::Table::keys).cloned().collect()
}

#[test]
fn crates_use_only_what_is_below_them() {
    let root = manifest("");
    let members = root["workspace"]["members"].as_array().expect("members");
    let mut listed: Vec<_> = members.iter().filter_map(|member| member.as_str()).collect();
    let mut known: Vec<_> = ALLOWED.iter().map(|(folder, _)| *folder).collect();
    listed.sort_unstable();
    known.sort_unstable();
    assert_eq!(listed, known, "a crate's place in the layers is missing");
    for (folder, allowed) in ALLOWED {
        for dependency in dependencies(folder) {
            if let Some(other) = dependency.strip_prefix("meridian-") {
                let other = other.replace('-', "/");
                let is_allowed = allowed.iter().any(|lower| Path::new(&other).starts_with(lower));
                assert!(is_allowed, "{folder} must not depend on {other}");
            }
        }
    }
}

#[test]
fn what_defines_a_layer_is_a_dependency_of_that_layer_only() {
    for (name, owner) in OWNED {
        let owner = owner.split("/src").next().expect("a folder");
        for (folder, _) in ALLOWED {
            let named = dependencies(folder).iter().any(|d| d.replace('-', "_") == name);
            let at_home = Path::new(folder).starts_with(owner);
            assert!(!named || at_home, "{folder} must not depend on {name}");
        }
    }
}

#[test]
fn what_defines_a_layer_is_named_in_that_layer_only() {
    let mut sources = BTreeMap::new();
    for (folder, _) in ALLOWED {
        collect(&workspace().join(folder), &mut sources);
    }
    assert!(sources.len() > 20, "the sources weren't found");
    for (path, text) in &sources {
        let relative = path.strip_prefix(workspace()).expect("inside").to_string_lossy();
        // This file names them all, and a build script may generate code for its layer.
        if relative.ends_with("layering.rs") || relative == "replication/build.rs" {
            continue;
        }
        for (name, owner) in OWNED.into_iter().filter(|(name, _)| text.contains(name)) {
            let line = text.lines().position(|line| imports(line, name));
            let at_home = relative.starts_with(&format!("{owner}/"));
            if let (Some(line), false) = (line, at_home) {
                panic!("{relative}:{}: {name} may be named in {owner}/ only", line + 1);
            }
        }
    }
}

#[test]
fn top_level_modules_do_not_import_each_other_in_cycles() {
    for (folder, _) in ALLOWED {
        let cyclic = in_cycles(module_graph(folder));
        assert!(cyclic.is_empty(), "{folder}: {cyclic:?}");
    }
}

#[test]
fn files_of_the_transaction_core_do_not_import_each_other_in_cycles() {
    for (folder, scope) in [("replication", "raft"), ("txn", "")] {
        let mut graph = file_graph(folder);
        // Engines call back into the node and the transaction that call them, so their interfaces
        // must name both. `compat` only re-exports.
        graph.retain(|file, _| {
            file.starts_with(scope) && !["gateway/engine", "compat"].contains(&file.as_str())
        });
        assert!(graph.values().flatten().count() > 50, "{folder}: the imports were not found");
        let cyclic = in_cycles(graph);
        assert!(cyclic.is_empty(), "{folder}: {cyclic:?}");
    }
}

#[test]
fn nothing_below_the_session_uses_it() {
    let graph = module_graph("sql");
    let users = graph.iter().filter(|(_, used)| used.contains("session"));
    assert_eq!(users.map(|(user, _)| user).collect::<Vec<_>>(), ["engine"]);
    for (lower, higher) in [("rewrite", "plan"), ("exec", "plan"), ("plan", "context")] {
        assert!(graph[higher].contains(lower), "{higher} is not above {lower}");
    }
}

#[test]
fn writes_and_row_plans_see_no_syntax() {
    let mut sources = BTreeMap::new();
    for module in ["write", "row_plan", "expr"] {
        collect(&workspace().join("sql/src").join(module), &mut sources);
    }
    assert!(sources.len() > 3);
    sources.retain(|_, text| text.contains("sqlparser") || text.contains("meridian_sql_parser"));
    assert!(sources.is_empty(), "{:?}", sources.keys());
}

#[test]
fn engines_do_not_use_each_other_and_only_the_assembly_chooses_one() {
    let graph = module_graph("txn");
    for engine in ["spanner", "calvin"] {
        let users = graph.iter().filter(|(_, used)| used.contains(engine));
        let users: Vec<_> = users.map(|(user, _)| user).collect();
        assert_eq!(users, ["node"], "the modules that use {engine}");
    }
    let (root, mut sources) = (workspace().join("txn/src"), BTreeMap::new());
    collect(&root, &mut sources);
    // The list of protocols and its conversions have to name each protocol.
    let exempt = ["calvin", "api/protocol.rs", "compat.rs"].map(|it| root.join(it));
    sources.retain(|path, _| !exempt.iter().any(|it| path.starts_with(it)));
    let lines = sources.values().flat_map(|text| text.lines());
    // Comments may name the engine that they describe.
    let code = lines.filter(|line| !line.trim_start().starts_with("//"));
    let mentions = code.filter(|line| line.to_lowercase().contains("calvin")).count();
    assert!(mentions <= 16, "{mentions} lines of code outside of calvin/ mention it");
}

#[test]
fn a_path_names_its_first_segments() {
    let code = "use crate::a::X; use crate::{b::{Y, Z}, c}; // crate::d\nlet e = crate::f();";
    assert_eq!(first_segments(code, "crate::"), ["a", "b", "c", "f"]);
}

/// Each top-level module of a crate, with the others that its code names. Tests do not count.
fn module_graph(folder: &str) -> BTreeMap<String, BTreeSet<String>> {
    let (root, mut sources) = (workspace().join(folder).join("src"), BTreeMap::new());
    collect(&root, &mut sources);
    let library = sources.remove(&root.join("lib.rs")).expect("a library");
    let mut graph: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, text) in &sources {
        let path = path.strip_prefix(&root).expect("inside").with_extension("");
        let parts: Vec<_> = path.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        // The modules of released paths re-export from everywhere.
        let is_exempt = |part: &String| ["bin", "main", "compat"].contains(&part.as_str());
        if parts.iter().any(|part| part.ends_with("tests") || is_exempt(part)) {
            continue;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let depth = parts.iter().filter(|part| *part != "mod").count();
        let names =
            [first_segments(code, "crate::"), first_segments(code, &"super::".repeat(depth))];
        let used = names.concat().into_iter().map(|name| exporter(&library, name).to_owned());
        graph.entry(parts[0].clone()).or_default().extend(used.filter(|used| *used != parts[0]));
    }
    graph
}

/// Each file of a crate, as a module path like `raft/lease`, with the other files that its code names.
/// Tests do not count.
fn file_graph(folder: &str) -> BTreeMap<String, BTreeSet<String>> {
    let (root, mut sources) = (workspace().join(folder).join("src"), BTreeMap::new());
    collect(&root, &mut sources);
    let module = |path: &Path| {
        let path = path.strip_prefix(&root).expect("inside").with_extension("");
        path.to_string_lossy().trim_end_matches("/mod").to_owned()
    };
    let files: BTreeMap<_, _> = sources.iter().map(|(path, text)| (module(path), text)).collect();
    let mut graph: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (file, text) in files.iter().filter(|(file, _)| !file.contains("tests")) {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let parent = file.rsplit_once('/').map_or("", |(parent, _)| parent);
        // Each name that stands for a module in this file, with that module.
        let mut open =
            vec![("crate", String::new()), ("super", parent.to_owned()), ("self", file.clone())];
        let children = files
            .keys()
            .filter_map(|it| Some((it.strip_prefix(file)?.strip_prefix('/')?, it.clone())));
        open.extend(children);
        let used = graph.entry(file.clone()).or_default();
        while let Some((name, path)) = open.pop() {
            for next in first_segments(code, &format!("{name}::")) {
                let child = format!("{path}/{next}").trim_start_matches('/').to_owned();
                if files.contains_key(&child) {
                    open.push((next, child));
                } else if path != *file && names_item(files.get(&path).map_or("", |it| it), next) {
                    used.insert(path.clone());
                }
            }
        }
    }
    graph
}

/// Whether a module defines or re-exports a name. Modules in different folders may have the same name.
fn names_item(module: &str, name: &str) -> bool {
    let has_name = |text: &str| text.split(|c| !is_in_name(c)).any(|word| word == name);
    let items = module.split("\npub").skip(1).filter_map(|it| Some(it.split_once(' ')?.1));
    items.filter_map(|it| it.split([';', '(', '=']).next()?.split(" {").next()).any(has_name)
}

/// The module from which `lib.rs` re-exports a name; the name itself if it does not.
fn exporter<'t>(library: &'t str, name: &'t str) -> &'t str {
    let exports = library.split("pub use ").skip(1).filter_map(|rest| rest.split(';').next());
    let mut exports = exports.filter_map(|export| export.split_once("::"));
    let lists = |names: &str| names.split(|c| !is_in_name(c)).any(|other| other == name);
    exports.find(|(_, names)| lists(names)).map_or(name, |(module, _)| module)
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The names that follow `prefix` in the paths of some code, also inside braces.
fn first_segments<'t>(code: &'t str, prefix: &str) -> Vec<&'t str> {
    let name = |text: &'t str| text.trim_start().split(|c| !is_in_name(c)).next();
    let mut names = Vec::new();
    for (at, _) in code.match_indices(prefix) {
        let (before, rest) = (&code[..at], &code[at + prefix.len()..]);
        if before.rsplit('\n').next().is_some_and(|line| line.contains("//")) {
            continue;
        }
        names.extend(name(rest));
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            if depth <= 0 {
                break;
            }
            if depth == 1 && "{,".contains(c) {
                names.extend(name(&rest[at + 1..]));
            }
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// The modules that are in a cycle or lead to one: what is left after removing leaves repeatedly.
fn in_cycles(mut graph: BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    loop {
        let left: BTreeSet<String> = graph.keys().cloned().collect();
        graph.retain(|_, used| !used.is_disjoint(&left));
        if graph.len() == left.len() {
            return left.into_iter().collect();
        }
    }
}

#[test]
fn an_import_is_told_from_a_mention() {
    for line in ["use redb::Database;", "    let db = redb::open();", "x: &redb::ReadTxn"] {
        assert!(imports(line, "redb"), "{line}");
    }
    for line in [
        "//! as redb::Database does",
        "use meridian_sql::arrow::array::Array;",
        "let nodatafusion::x",
        "use crate::arrow::PG_TYPE_KEY;",
        "mod arrow;",
    ] {
        assert!(!imports(line, "redb") && !imports(line, "arrow"), "{line}");
    }
}

/// Whether a line of code has a path that begins with the crate.
fn imports(line: &str, name: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default();
    let path = format!("{name}::");
    code.match_indices(&path).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':')
    })
}

fn collect(folder: &Path, sources: &mut BTreeMap<PathBuf, String>) {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    for entry in entries {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            collect(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("a source is UTF-8");
            sources.insert(path, text);
        }
    }
}
