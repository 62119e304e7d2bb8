//! Parses setup files, and finds the mistakes that need no database.

use std::collections::BTreeSet;

use super::{Reference, Setup, SetupFile, Step, Use, arguments};
use crate::benchmarks::script::lexer::{Kind, Lexer, Token};
use crate::benchmarks::script::reader::{Item, Reader, first_word};
use crate::benchmarks::script::source::{ScriptError, Source};
use crate::benchmarks::script::statement::{
    Context, Control, Statement, UNFINISHED_BLOCK, is_copy,
};
use crate::benchmarks::script::value::Variables;
use crate::benchmarks::script::{columns, standard};

/// The commands that only show something, or that matter only to psql. All tables are created in the
/// scripts' database, so `\connect` is one of them.
const IGNORED: &str = "a c connect conninfo d d+ df di dn ds dt dt+ du dv echo encoding g l pset qecho restrict t timing unrestrict warn x";

/// A command, and the rows that follow it in the file.
type Command<'a> = (Item<'a>, Option<String>);

fn commands(source: &Source) -> Result<Vec<Command<'_>>, ScriptError> {
    let (mut reader, mut all) = (Reader::new(source)?, Vec::new());
    while let Some(item) = reader.item()? {
        let rows = match &item {
            Item::Sql(joined) if joined.iter().any(|it| is_copy(it, "from", "stdin")) => {
                Some(reader.copy_data(joined[0][0].line)?)
            }
            Item::Meta { name, arguments, .. }
                if name == "copy" && client_copy(arguments).is_ok_and(|it| it.1.is_none()) =>
            {
                Some(reader.copy_rows())
            }
            _ => None,
        };
        all.push((item, rows));
    }
    Ok(all)
}

/// The COPY statement that `\copy` sends, and the file that it reads, if any.
fn client_copy(arguments: &str) -> Result<(String, Option<String>), String> {
    let start: usize =
        Lexer::new(arguments).take_while(|it| !it.is("from")).map(|it| it.text.len()).sum();
    let rest = arguments.get(start + "from".len()..).filter(|_| !arguments.starts_with('('));
    let rest = rest.ok_or("\\copy is supported only with FROM")?.trim_start().trim_end_matches(';');
    let (file, options) = match Lexer::new(rest).next() {
        Some(Token { kind: Kind::String, text, .. }) => {
            (Some(text[1..text.len() - 1].replace("''", "'")), &rest[text.len()..])
        }
        Some(word) if word.is("stdin") => (None, &rest[word.text.len()..]),
        Some(word) if !word.is_any(&["program", "pstdin"]) => {
            (Some(first_word(rest).0.to_owned()), first_word(rest).1)
        }
        _ => return Err("\\copy needs a file or STDIN".to_owned()),
    };
    Ok((format!("COPY {}FROM STDIN {}", &arguments[..start], options.trim()), file))
}

/// The file that a backslash command names.
fn reference(line: usize, name: &str, given: &str) -> Result<Option<Reference>, String> {
    let (is_relative, is_data) = (matches!(name, "ir" | "include_relative"), name == "copy");
    let path = match name {
        "copy" => client_copy(given)?.1,
        _ if is_relative || matches!(name, "i" | "include") => {
            let path = arguments::split(given.trim_end_matches(';'), &Variables::new())?
                .into_iter()
                .next();
            Some(
                path.filter(|it| !it.starts_with(':'))
                    .ok_or(format!("\\{name} needs a file name without variables"))?,
            )
        }
        _ => None,
    };
    Ok(path.map(|path| Reference { line, path, is_relative, is_data }))
}

pub(super) fn references(source: &Source) -> Result<Vec<Reference>, ScriptError> {
    let mut all = Vec::new();
    for (item, _) in commands(source)? {
        if let Item::Meta { line, name, arguments } = item {
            all.extend(
                reference(line, &name, &arguments)
                    .map_err(|it| ScriptError::new(&source.file, line, it))?,
            );
        }
    }
    Ok(all)
}

/// What is known after the commands that were parsed so far.
#[derive(Default)]
pub(in crate::benchmarks::script) struct Parser {
    /// The variables that may be set.
    pub known: BTreeSet<String>,
    pub creates_standard_tables: bool,
    /// Warnings about statements that do not affect the measurement.
    pub notes: Vec<String>,
    /// For each open `\if`, its line and whether its `\else` has begun.
    conditions: Vec<(usize, bool)>,
    /// The line at which the open transaction block began, whichever branches are taken.
    block: Option<usize>,
}

impl Parser {
    pub fn parse(&mut self, file: &SetupFile) -> Result<Setup, ScriptError> {
        let setup = self.file(file)?;
        self.block.map_or(Ok(setup), |line| {
            Err(ScriptError::new(&file.source.file, line, UNFINISHED_BLOCK))
        })
    }

    fn file(&mut self, file: &SetupFile) -> Result<Setup, ScriptError> {
        let (name, outer) = (&file.source.file, self.conditions.len());
        let (mut steps, mut commands) =
            (Vec::new(), commands(&file.source)?.into_iter().peekable());
        while let Some((item, rows)) = commands.next() {
            match item {
                Item::Sql(joined) => {
                    let uses_result = |(next, _): &Command<'_>| matches!(next, Item::Meta { name, .. } if name == "gset" || name == "gexec");
                    let next =
                        commands.next_if(|it| rows.is_none() && uses_result(it)).map(|it| it.0);
                    steps.push((joined[0][0].line, self.sql(name, &joined, rows, next)?));
                }
                Item::Meta { line, name: command, arguments } => {
                    let error = |problem| ScriptError::new(name, line, problem);
                    let read = |it: Reference| {
                        file.included
                            .get(&it)
                            .ok_or_else(|| error(format!("{} was not read", it.path)))
                    };
                    let step = match reference(line, &command, &arguments)
                        .map_err(error)?
                        .map(read)
                        .transpose()?
                    {
                        data if command == "copy" => {
                            let sql = client_copy(&arguments).map_err(error)?.0;
                            let rows =
                                data.map(|it| it.source.text.clone()).or(rows).unwrap_or_default();
                            Some(Step::Copy(
                                Statement::new(&Lexer::new(sql.trim_end()).collect::<Vec<_>>()),
                                rows,
                            ))
                        }
                        Some(included) => Some(Step::Include(self.file(included)?)),
                        None => self.meta(line, &command, arguments, outer).map_err(error)?,
                    };
                    steps.extend(step.map(|step| (line, step)));
                }
            }
        }
        match self.conditions.get(outer) {
            Some((line, _)) => Err(ScriptError::new(name, *line, "\\if has no \\endif")),
            None => Ok(Setup { file: name.clone(), steps }),
        }
    }

    /// `next` is the `\gset` or `\gexec` that follows.
    fn sql(
        &mut self,
        file: &str,
        joined: &[Vec<Token<'_>>],
        rows: Option<String>,
        next: Option<Item<'_>>,
    ) -> Result<Step, ScriptError> {
        let (line, mut statements) = (joined[0][0].line, Vec::new());
        let error = |problem: &str| ScriptError::new(file, line, problem);
        for tokens in joined {
            let statement = Statement::new(tokens);
            let mut plain = statement.mentions.iter().filter(|it| it.context == Context::Plain);
            // A branch may test whether the variable is set.
            if let Some(unset) = plain
                .find(|it| !self.known.contains(&it.name))
                .filter(|_| self.conditions.is_empty())
            {
                let problem = format!("variable \"{0}\" is not set; use -D {0}=VALUE", unset.name);
                return Err(ScriptError::new(file, unset.line, problem));
            }
            if is_copy(tokens, "to", "stdout") {
                return Err(error("COPY TO STDOUT is not supported in a setup file"));
            }
            if tokens[0].is("set")
                && tokens.windows(2).any(|it| it[0].is("meridian") && it[1].is("."))
            {
                self.notes.push(format!("{file}:{line}: SET applies only to the setup's own session; put it into the scripts"));
            }
            self.creates_standard_tables |= standard::creates_table(tokens);
            self.block = Control::of(&statement.render(&Variables::new()))
                .block_after(self.block, statement.line);
            statements.push(statement);
        }
        Ok(match (rows, next) {
            (Some(_), _) if statements.len() > 1 => {
                return Err(error("COPY FROM STDIN cannot be joined with \\;"));
            }
            (Some(rows), _) => Step::Copy(statements.remove(0), rows),
            (None, Some(Item::Meta { name, arguments: prefix, .. })) if name == "gset" => {
                let names = columns::names(&joined[joined.len() - 1]).map_err(|it| error(&it))?;
                let names: Vec<_> = names.iter().map(|name| format!("{prefix}{name}")).collect();
                self.known.extend(names.clone());
                Step::Sql(statements, Use::Store(names))
            }
            (None, next) => Step::Sql(statements, next.map_or(Use::Nothing, |_| Use::Execute)),
        })
    }

    /// The first `outer` open conditions belong to the files that include this one.
    fn meta(
        &mut self,
        line: usize,
        name: &str,
        given: String,
        outer: usize,
    ) -> Result<Option<Step>, String> {
        if IGNORED.split(' ').any(|it| it == name.trim_end_matches(';')) && !given.contains(" \\") {
            return Ok(None);
        }
        let first = arguments::split(&given, &Variables::new())?.into_iter().next();
        Ok(Some(match (name, self.conditions[outer..].last_mut()) {
            ("set", _)
                if first.as_deref() == Some("AUTOCOMMIT")
                    && !given.trim_end().to_lowercase().ends_with(" on") =>
            {
                return Err("AUTOCOMMIT cannot be turned off; use BEGIN and COMMIT".to_owned());
            }
            ("set", _) => {
                self.known.extend(first);
                Step::Set(given)
            }
            ("unset", _) => Step::Unset(first.unwrap_or_default()),
            ("q" | "quit", _) => Step::Quit,
            ("if", _) => {
                self.conditions.push((line, false));
                Step::If(given)
            }
            ("elif" | "else", Some((_, has_else @ false))) => {
                *has_else = name == "else";
                Step::Otherwise(if *has_else { "true".to_owned() } else { given })
            }
            ("endif", Some(_)) => {
                self.conditions.pop();
                Step::EndIf
            }
            ("elif" | "else" | "endif", _) => return Err(format!("\\{name} has no matching \\if")),
            ("gset" | "gexec", _) => return Err(format!("\\{name} must follow a query")),
            _ if IGNORED.split(' ').any(|it| it == name) => return Ok(None),
            _ => return Err(format!("\\{name} is not supported in a setup file")),
        }))
    }
}
