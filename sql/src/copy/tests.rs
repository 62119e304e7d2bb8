//! Rows that are cut anywhere, and written as they were read.

use meridian_sql_parser::statement::copy::Copying;
use meridian_sql_parser::{Kind, parse_one};
use meridian_sql_types::SqlError;

use super::reader::Reader;
use super::{Field, Record, options_of};

fn copying(with: &str) -> Copying {
    let statement = parse_one(&format!("COPY t FROM STDIN {with}")).expect("it parses");
    match statement.kind() {
        Kind::Copy(copying) => Copying::clone(copying),
        other => panic!("{other:?}"),
    }
}

/// The rows of a text that comes in pieces of that size.
fn read(with: &str, columns: &[&str], text: &[u8], size: usize) -> Result<Vec<Record>, SqlError> {
    let names = columns.iter().map(|name| (*name).to_owned()).collect();
    let mut reader = Reader::new(options_of(&copying(with)).expect("good options"), names);
    let mut rows = Vec::new();
    for piece in text.chunks(size) {
        reader.add(piece);
        while let Some(row) = reader.next(false)? {
            rows.push(row);
        }
    }
    while let Some(row) = reader.next(true)? {
        rows.push(row);
    }
    Ok(rows)
}

/// The same, as text: lines and fields.
fn shown(with: &str, columns: &[&str], text: &str) -> String {
    let all = |size| {
        let rows = match read(with, columns, text.as_bytes(), size) {
            Ok(rows) => rows,
            Err(error) => {
                return format!("{}: {}", error.message, error.context.clone().unwrap_or_default());
            }
        };
        let row = |row: &Record| {
            let field = |field: &Field| match row.text_of(field) {
                Some(text) => format!("{text:?}"),
                None => "NULL".to_owned(),
            };
            let fields: Vec<_> = row.fields.iter().map(field).collect();
            format!("{} {}", row.line, fields.join(" "))
        };
        rows.iter().map(row).collect::<Vec<_>>().join("\n")
    };
    let whole = all(usize::MAX >> 1);
    for size in 1..8 {
        assert_eq!(all(size), whole, "in pieces of {size}");
    }
    whole
}

#[test]
fn only_a_limited_number_of_records_is_reused() {
    use super::reader::MAX_REUSED_RECORDS;
    let options = options_of(&copying("")).expect("good options");
    let mut reader = Reader::new(options, vec!["a".to_owned()]);
    let mut read_all = |value: &str| {
        reader.add(format!("{value}\n").repeat(MAX_REUSED_RECORDS + 5).as_bytes());
        let mut rows: Vec<_> = std::iter::from_fn(|| reader.next(false).expect("valid")).collect();
        let large = rows.iter().filter(|row| row.text.capacity() >= 100).count();
        reader.reuse(&mut rows);
        large
    };
    assert_eq!(read_all(&"x".repeat(100)), MAX_REUSED_RECORDS + 5);
    assert_eq!(read_all("x"), MAX_REUSED_RECORDS);
}

#[test]
fn a_reused_record_keeps_its_buffers_and_nothing_of_its_row() {
    let (with, names) = ("(FORMAT csv, NULL 'none', FORCE_NOT_NULL (b))", ["a", "b"]);
    let text = format!("first,none,extra\n,\nnone,x\n{},\nlast,\n", "long".repeat(200));
    let options = options_of(&copying(with)).expect("good options");
    let mut reader = Reader::new(options, names.map(str::to_owned).into());
    reader.add(text.as_bytes());
    let mut capacities = Vec::new();
    for expected in read(with, &names, text.as_bytes(), 1).expect("valid") {
        let row = reader.next(true).expect("valid").expect("a row");
        assert_eq!(row, expected);
        capacities.push(row.text.capacity());
        reader.reuse(&mut vec![row]);
    }
    assert_eq!(capacities[1..3], [capacities[0]; 2]);
    assert!(capacities[4] < 800, "the long row's buffer is freed");
}

#[test]
fn text_has_backslashes() {
    assert_eq!(
        shown("", &["a", "b"], "1\tx\\ty\n\\N\t\n2\t\\x41\\102\\\\\\q\n3\tone\\\ntwo\n\\.\nrest\n"),
        "1 \"1\" \"x\\ty\"\n\
         2 NULL \"\"\n\
         3 \"2\" \"AB\\\\q\"\n\
         4 \"3\" \"one\\ntwo\""
    );
    assert_eq!(shown("(DELIMITER '|', NULL '-')", &["a", "b"], "-|x"), "1 NULL \"x\"");
    assert_eq!(shown("DELIMITER AS '|' NULL '-'", &["a", "b"], "-|x"), "1 NULL \"x\"");
    assert_eq!(shown("", &["a"], "1\r\n2\r\n\\.\r\n"), "1 \"1\"\n2 \"2\"");
    assert_eq!(shown("", &["a"], "1\n2\r\n"), "literal carriage return found in data: line 2");
    assert_eq!(shown("", &["a"], "1\r\n2\n"), "literal newline found in data: line 2");
    assert_eq!(shown("", &["a"], "1\n\\.x\n"), "end-of-copy marker corrupt: line 2");
}

#[test]
fn csv_has_quotes() {
    assert_eq!(
        shown("CSV HEADER", &["a", "b"], "a,b\n1,\"x, \"\"y\"\"\nz\"\n,\"\"\n\"2\"3,'\n\\.x,\n"),
        "3 \"1\" \"x, \\\"y\\\"\\nz\"\n\
         4 NULL \"\"\n\
         5 \"23\" \"'\"\n\
         6 \"\\\\.x\" NULL"
    );
    let with = "(FORMAT csv, QUOTE '''', ESCAPE '\\', FORCE_NOT_NULL (a), FORCE_NULL (b))";
    assert_eq!(shown(with, &["a", "b"], ",''\n"), "1 \"\" NULL");
    assert_eq!(shown(with, &["a"], "'it\\'s'\n"), "1 \"it's\"");
    let open = "unterminated CSV quoted field: line 1: \"\"x\n\n\"";
    assert_eq!(shown("CSV", &["a"], "\"x\n\n"), open);
    assert_eq!(shown("CSV", &["a"], "\"x\n\\.\n\"\n\\.\n"), "1 \"x\\n\\\\.\\n\"");
}

#[test]
fn a_header_can_be_checked() {
    let with = "(HEADER match, FORMAT csv)";
    assert_eq!(shown(with, &["a", "b"], "a,b\n1,2\n"), "2 \"1\" \"2\"");
    assert_eq!(
        shown(with, &["a", "b"], "a,c\n"),
        "column name mismatch in header line field 2: got \"c\", expected \"b\": line 1: \"a,c\""
    );
}

#[test]
fn options_that_make_no_sense_are_refused() {
    for (with, message) in [
        ("(QUOTE 'x')", "COPY quote available only in CSV mode"),
        ("(DELIMITER 'a')", "COPY delimiter cannot be \"a\""),
        ("(FORMAT xml)", "COPY format \"xml\" not recognized"),
        ("(FORMAT binary, NULL '')", "cannot specify NULL in BINARY mode"),
        ("(FORMAT csv, DELIMITER '\"')", "COPY delimiter and quote must be different"),
        ("(FORMAT csv, FORMAT csv)", "conflicting or redundant options"),
        ("(NONSENSE 5)", "option \"nonsense\" not recognized"),
        ("(ENCODING 'latin2')", "COPY in the encoding latin2 is not supported"),
        ("(BATCH_SIZE 0)", "batch_size must be a positive number of rows"),
    ] {
        let copying = copying(with);
        let error = options_of(&copying).expect_err("an error");
        assert_eq!(error.message, message);
    }
}
