//! The table of roles against statements in `roles.txt`, which describes its format.

use meridian_tests::support::{Outcome, Raw, Server, cstr};

async fn outcome(raw: &mut Raw, sql: &str) -> String {
    raw.message(b'Q', &cstr(sql)).await;
    let Outcome { rows, error, .. } = Outcome::of(&raw.until(b'Z').await);
    let row = |row: Vec<Option<String>>| {
        row.into_iter()
            .map(|own| own.unwrap_or_else(|| "NULL".to_owned()))
            .collect::<Vec<_>>()
            .join(" ")
    };
    match error {
        Some((code, _)) => code,
        None if rows.is_empty() => "ok".to_owned(),
        None => rows.into_iter().map(row).collect::<Vec<_>>().join("; "),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_may_do_what_they_may_in_postgresql() {
    let server = Server::local().await;
    let (mut raw, _) = Raw::session(server.port).await;
    let lines = include_str!("roles.txt").lines();
    let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    let (mut roles, mut wrong) = (Vec::new(), Vec::new());
    while let Some(line) = lines.next() {
        let expected = lines.next_if(|next| next.starts_with(' ')).map_or("ok", str::trim);
        let sql = match line.split_at(1) {
            ("@", names) => {
                roles = names.split_whitespace().collect();
                continue;
            }
            ("!", _) if server.is_postgres() => continue,
            ("!", sql) => sql,
            _ => line,
        };
        let mut found = Vec::new();
        for role in &roles {
            found.push(outcome(&mut raw, &format!("BEGIN; SET LOCAL ROLE {role}; {sql}")).await);
            outcome(&mut raw, "ROLLBACK").await;
        }
        if roles.is_empty() {
            found.push(outcome(&mut raw, sql).await);
        }
        if found.join(" | ") != expected {
            wrong.push(format!(
                "{sql}\n    expected {expected}\n    found    {}",
                found.join(" | ")
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
