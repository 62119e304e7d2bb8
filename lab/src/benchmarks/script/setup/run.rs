//! Runs setup files in one session.

use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Setup, Step, Use, arguments};
use crate::benchmarks::Terminal;
use crate::benchmarks::script::lexer::Lexer;
use crate::benchmarks::script::source::located;
use crate::benchmarks::script::statement::{Control, Statement, UNFINISHED_BLOCK};
use crate::benchmarks::script::value::{Variable, Variables};
use crate::client::{ClientError, Reply};

/// Runs the files in order, up to the first statement that fails.
pub(in crate::benchmarks::script) async fn run(
    files: &[Setup],
    presets: &Variables,
    terminal: &mut dyn Terminal,
) -> Result<(), ClientError> {
    let mut session = Session { terminal, presets, variables: presets.clone(), block: None };
    for (place, file) in files.iter().enumerate() {
        if place > 0 {
            // A dump empties the search path.
            session.terminal.execute("RESET search_path").await?;
        }
        session.file(file).await?;
        if let Some(line) = session.block {
            return Err(located(ClientError::new("25001", UNFINISHED_BLOCK), &file.file, line));
        }
    }
    Ok(())
}

/// The state of an open `\if`.
#[derive(Clone, Copy, PartialEq)]
enum Branch {
    Running,
    /// No condition has been true yet.
    Searching,
    Finished,
}

struct Session<'a> {
    terminal: &'a mut dyn Terminal,
    presets: &'a Variables,
    variables: Variables,
    /// The line at which the open transaction block began.
    block: Option<usize>,
}

fn invalid(problem: String) -> ClientError {
    ClientError::new("22000", &problem)
}

/// Whether a statement of a dump fails only because it names a role or a setting of the dumped server.
fn is_dispensable(sql: &str, error: &ClientError) -> bool {
    let has = |words: &[&str]| Lexer::new(sql).any(|it| it.is_any(words));
    let starts = |words: &[&str]| Lexer::new(sql).next().is_some_and(|it| it.is_any(words));
    let is_about_access = starts(&["grant", "revoke"]) || starts(&["alter"]) && has(&["owner"]);
    error.sqlstate == "42704"
        && (is_about_access && error.message.starts_with("role ")
            || starts(&["set"]) && has(&["transaction_timeout"]))
}

impl Session<'_> {
    fn file<'f>(&'f mut self, setup: &'f Setup) -> BoxFuture<'f, Result<(), ClientError>> {
        async move {
            let mut branches = Vec::new();
            for (line, step) in &setup.steps {
                let here = |error| located(error, &setup.file, *line);
                let is_running = branches.iter().all(|it| *it == Branch::Running);
                match step {
                    Step::If(condition) => {
                        branches.push(self.branch(condition, is_running).map_err(here)?);
                    }
                    Step::Otherwise(condition) => {
                        let is_searching = branches.pop() == Some(Branch::Searching);
                        branches.push(self.branch(condition, is_searching).map_err(here)?);
                    }
                    Step::EndIf => drop(branches.pop()),
                    _ if !is_running => {}
                    Step::Quit => break,
                    Step::Include(included) => self.file(included).await?,
                    Step::Unset(name) => drop(self.variables.remove(name)),
                    Step::Set(given) => {
                        let mut words = arguments::split(given, &self.variables)
                            .map_err(invalid)
                            .map_err(here)?
                            .into_iter();
                        self.variables.extend(
                            words.next().map(|name| (name, Variable::Text(words.collect()))),
                        );
                    }
                    Step::Copy(statement, rows) => {
                        let sql = self.render(statement);
                        self.terminal.copy(&sql, rows.clone()).await.map_err(here)?;
                    }
                    Step::Sql(statements, result) => {
                        self.sql(statements, result, *line).await.map_err(here)?;
                    }
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn branch(&self, condition: &str, may_run: bool) -> Result<Branch, ClientError> {
        if !may_run {
            return Ok(Branch::Finished);
        }
        let holds = arguments::condition(condition, &self.variables).map_err(invalid)?;
        Ok(if holds { Branch::Running } else { Branch::Searching })
    }

    /// As in psql, the file's own variables are not substituted inside of quotes.
    fn render(&self, statement: &Statement) -> String {
        statement.render_with(&self.variables, self.presets)
    }

    async fn send(&mut self, texts: &[String], line: usize) -> Result<Reply, ClientError> {
        self.block =
            texts.iter().fold(self.block, |block, sql| Control::of(sql).block_after(block, line));
        match (self.terminal.execute(&texts.join("; ")).await, texts) {
            (Err(error), [sql]) if self.block.is_none() && is_dispensable(sql, &error) => {
                Ok(Reply::default())
            }
            (result, _) => result,
        }
    }

    async fn sql(
        &mut self,
        statements: &[Statement],
        result: &Use,
        line: usize,
    ) -> Result<(), ClientError> {
        let texts: Vec<_> = statements.iter().map(|it| self.render(it)).collect();
        let rows = self.send(&texts, line).await?.rows;
        match result {
            Use::Nothing => {}
            Use::Execute => {
                for sql in rows.into_iter().flatten().flatten() {
                    self.send(&[sql], line).await?;
                }
            }
            Use::Store(names) => {
                let [row] = <[_; 1]>::try_from(rows).map_err(|rows| {
                    ClientError::new(
                        "21000",
                        &format!("\\gset expected one row, but got {}", rows.len()),
                    )
                })?;
                for (name, cell) in names.iter().zip(row) {
                    self.variables.remove(name);
                    self.variables.extend(cell.map(|text| (name.clone(), Variable::Text(text))));
                }
            }
        }
        Ok(())
    }
}
