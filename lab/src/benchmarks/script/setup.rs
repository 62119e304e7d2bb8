//! The setup file: plain SQL that creates and fills the tables.

use super::reader::{Item, Reader};
use super::source::{ScriptError, Source, located};
use super::statement::{Context, Control, Statement, UNFINISHED_BLOCK, is_copy};
use super::value::Variables;
use crate::benchmarks::Terminal;
use crate::client::ClientError;

#[derive(Debug)]
pub(super) struct Setup {
    file: String,
    steps: Vec<Step>,
}

#[derive(Debug)]
struct Step {
    line: usize,
    sql: String,
    /// The data of a `COPY ... FROM STDIN`.
    rows: Option<String>,
}

impl Setup {
    /// Splits the file, and substitutes `variables` as psql does those of its `-v`.
    pub fn parse(source: &Source, variables: &Variables) -> Result<Self, ScriptError> {
        let error = |line, problem: &str| ScriptError::new(&source.file, line, problem);
        let (mut reader, mut steps, mut block) = (Reader::new(source)?, Vec::new(), None);
        while let Some(item) = reader.item()? {
            let statements = match item {
                Item::Sql(statements) => statements,
                Item::Meta { line, name, .. } => {
                    return Err(error(line, &format!("\\{name} is not supported in a setup file")));
                }
            };
            let (line, mut texts, mut rows) = (statements[0][0].line, Vec::new(), None);
            for tokens in &statements {
                let statement = Statement::new(tokens);
                let mut plain = statement.mentions.iter().filter(|m| m.context == Context::Plain);
                if let Some(unset) = plain.find(|mention| !variables.contains_key(&mention.name)) {
                    let problem =
                        format!("variable \"{0}\" is not set; use -D {0}=VALUE", unset.name);
                    return Err(error(unset.line, &problem));
                }
                if is_copy(tokens, "to", "stdout") {
                    return Err(error(line, "COPY TO STDOUT is not supported in a setup file"));
                }
                if is_copy(tokens, "from", "stdin") {
                    if statements.len() > 1 {
                        return Err(error(line, "COPY FROM STDIN cannot be joined with \\;"));
                    }
                    rows = Some(reader.copy_data(line)?);
                }
                let sql = statement.render(variables);
                block = Control::of(&sql).block_after(block, statement.line);
                texts.push(sql);
            }
            steps.push(Step { line, sql: texts.join("; "), rows });
        }
        match block {
            Some(line) => Err(error(line, UNFINISHED_BLOCK)),
            None => Ok(Self { file: source.file.clone(), steps }),
        }
    }

    /// Runs the statements, up to the first that fails.
    pub async fn run(&self, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        for Step { line, sql, rows } in &self.steps {
            let result = match rows {
                Some(rows) => terminal.copy(sql, rows.clone()).await.map(drop),
                None => terminal.execute(sql).await.map(drop),
            };
            result.map_err(|error| located(error, &self.file, *line))?;
        }
        Ok(())
    }
}
