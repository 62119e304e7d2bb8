//! psql's commands in setup files, and pgbench's tables.

use super::*;
use crate::benchmarks::script::{SetupFile, built_in_script};

fn workload(files: &[SetupFile], script: Source) -> Scripts {
    let defines = [("given".to_owned(), "7".to_owned())];
    Scripts::with_setup(files, vec![(script, 1)], &defines, &[], Crowd::default(), 1)
        .expect("valid")
}

fn file(text: &str) -> SetupFile {
    SetupFile::new(source("setup.sql", text))
}

fn load(
    files: &[SetupFile],
    answers: Vec<Result<Reply, ClientError>>,
) -> Result<Vec<String>, String> {
    let mut terminal = Recorder::answering(answers);
    let loaded = block_on(workload(files, source("a", "SELECT 1")).load(0, &mut terminal));
    loaded.map(|()| terminal.sent).map_err(|error| error.to_string())
}

#[test]
fn variables_and_conditions_work_as_in_psql() {
    let text = r"
        SELECT a, b FROM t \gset got_
        \echo it's running
        \set MI 'it''s ' :given
        \if :{?got_b}
          SELECT :missing;
          \if nonsense
          \else
            SELECT 'inner';
          \endif
        \elif :got_a
          SELECT :'MI', 'HH:MI' \gexec
        \else
          SELECT 'else';
        \endif
        \q
        SELECT 'after';";
    let answers =
        vec![Ok(rows(&[&["t", "\\N"]])), Ok(rows(&[&["ANALYZE a", "\\N"], &["ANALYZE b"]]))];
    assert_eq!(
        load(&[file(text)], answers).unwrap(),
        ["SELECT a, b FROM t", "SELECT 'it''s 7', 'HH:MI'", "ANALYZE a", "ANALYZE b"]
    );
}

#[test]
fn files_run_in_order_with_what_they_include() {
    let mut main =
        file("\\ir 'a b.sql'\n\\copy t (a) from rows.csv csv\n\\copy t from stdin\n'\n\\.");
    let included = [file("\\set n 2"), file("1\n")];
    main.included = main.references().unwrap().into_iter().zip(included).collect();
    assert_eq!(
        main.included.keys().map(|it| &it.path).collect::<Vec<_>>(),
        ["a b.sql", "rows.csv"]
    );
    assert_eq!(
        load(&[main, file("SELECT :n")], Vec::new()).unwrap(),
        [
            "COPY t (a) FROM STDIN csv <1\n>",
            "COPY t FROM STDIN <'\n>",
            "RESET search_path",
            "SELECT 2"
        ]
    );
}

#[test]
fn only_owners_and_grants_may_name_unknown_roles() {
    let unknown = vec![Err(ClientError::new("42704", "role \"shop\" does not exist")); 3];
    let text = "ALTER TABLE t OWNER TO shop;\nGRANT ALL ON t TO shop;\nSET ROLE shop;";
    assert!(load(&[file(text)], unknown).unwrap_err().starts_with("setup.sql:3: role"));
}

#[test]
fn a_branch_cannot_leave_a_transaction_open() {
    let error = load(&[file("BEGIN;\n\\if 0\nCOMMIT;\n\\endif")], Vec::new()).unwrap_err();
    assert!(error.starts_with("setup.sql:1: the transaction block"), "{error}");
}

#[test]
fn standard_tables_are_created_unless_the_setup_does_it() {
    for name in ["tpcb-like", "simple-update", "select-only"] {
        let tables =
            |setup| workload(&[file(setup)], built_in_script(name).unwrap()).schema().len();
        assert_eq!(tables("CREATE INDEX ON pgbench_accounts (bid)"), 4);
        assert_eq!(tables("CREATE TABLE public.pgbench_accounts (aid int)"), 0);
    }
}

#[test]
fn what_cannot_affect_the_scripts_gets_a_note() {
    let notes = |setup| workload(&[file(setup)], source("a", "SELECT 1")).notes().join("\n");
    assert_eq!(notes("SELECT :'given'"), "");
    let both = notes("SET meridian.commit_protocol = two_phase");
    assert!(both.contains("setup.sql:1: SET") && both.contains("the variable given"), "{both}");
}
