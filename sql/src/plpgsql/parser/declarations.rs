//! Parses the declarations of a block, and the variables that statements assign to.

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_sql_catalog::lookup::split;
use meridian_sql_parser::build;
use meridian_sql_parser::parameters::position;
use meridian_sql_parser::parse::parse_part;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{Reader, near};
use crate::expr::result_shape::{Columns, row_type};
use crate::plpgsql::names::find;
use crate::plpgsql::program::{Action, Cursor, Destination, Kind, Target, Variable};

impl Reader<'_> {
    /// One declaration. An alias needs no step.
    pub(super) fn declaration(&mut self) -> Result<Option<Action>, SqlError> {
        let name = self.name()?;
        if self.frames.last().is_some_and(|frame| frame.names.contains_key(&name)) {
            return Err(SqlError::syntax(format!("duplicate declaration of \"{name}\"")));
        }
        if self.says(&["alias", "for"]) {
            let Target { variable, field: None } = self.variable()? else {
                return Err(SqlError::syntax("an alias cannot stand for a field"));
            };
            self.frames.last_mut().map(|frame| frame.names.insert(name, variable));
            return self.end().map(|()| None);
        }
        if self.is_at(&["cursor", "scroll", "no"]) {
            return self.bound_cursor(name).map(Some);
        }
        let constant = self.says(&["constant"]);
        let mut variable = Variable { constant, ..self.declared_type(name)? };
        variable.not_null = self.says(&["not", "null"]);
        // The variable does not exist yet for its own value.
        let value = if self.says(&["default"]) || self.takes_assignment() {
            Some(self.expression_before(&[";"])?)
        } else {
            None
        };
        self.end()?;
        if variable.not_null && value.is_none() {
            let message = format!(
                "variable \"{}\" must have a default value, since it's declared NOT NULL",
                variable.name
            );
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        Ok(Some(Action::Declare(self.declare(variable), value)))
    }

    /// A variable of the type that follows.
    pub(super) fn declared_type(&mut self, name: String) -> Result<Variable, SqlError> {
        let start = self.at;
        if let Ok(path) = self.path()
            && self.takes(&Token::Mod)
        {
            if self.says(&["rowtype"]) {
                return Ok(Variable::new(name, Kind::Row(self.columns_of(&path)?)));
            }
            self.expect("type")?;
            return self.copied_type(name, &path);
        }
        self.at = start;
        let data_type = self.data_type()?;
        let word = match &data_type {
            ast::DataType::Custom(name, _) => split(name).map(|(_, last)| last).unwrap_or_default(),
            _ => String::new(),
        };
        Ok(match (word.as_str(), self.scope.row_type(&data_type)) {
            ("record", _) => Variable::new(name, Kind::Record),
            ("refcursor", _) => Variable {
                cursor: Some(Cursor::Unbound),
                ..Variable::new(name, Kind::Of(PgType::Text))
            },
            (_, Some(table)) => Variable::new(name, Kind::Row(row_type(&table))),
            _ => {
                let element = match &data_type {
                    ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) => {
                        PgType::from_sql(element).ok().filter(|it| *it != it.without_modifier())
                    }
                    _ => None,
                };
                let pg_type = self.scope.routine_type(&data_type)?;
                Variable { element, ..Variable::new(name, Kind::Of(pg_type)) }
            }
        })
    }

    fn data_type(&mut self) -> Result<ast::DataType, SqlError> {
        let start = self.at;
        let all = self.before(&["not", "default", ";", ",", ")"])?;
        let end = all.iter().position(|it| matches!(it.token, Token::Assignment | Token::Eq));
        let tokens = &all[..end.unwrap_or(all.len())];
        self.at = start + tokens.len();
        #[expect(
            clippy::redundant_closure_for_method_calls,
            reason = "the method is not generic over the parser's lifetime"
        )]
        parse_part(self.text, tokens.to_vec(), |parser| parser.parse_data_type())
    }

    /// `name[.name ...]`, where the first may be `$1`.
    fn path(&mut self) -> Result<Vec<String>, SqlError> {
        let mut path = vec![match self.peek() {
            Some(Token::Placeholder(name)) => self.next("").map(|_| name.clone())?,
            _ => self.name()?,
        }];
        while self.takes(&Token::Period) {
            path.push(self.name()?);
        }
        Ok(path)
    }

    /// The columns of a table or a view.
    fn columns_of(&self, path: &[String]) -> Result<Columns, SqlError> {
        let name =
            ast::ObjectName::from(path.iter().map(|it| build::quoted(it)).collect::<Vec<_>>());
        let found = object_name_to_table_reference(name, true).ok().and_then(|name| {
            let of_view = || {
                let view = self.scope.view_named(&name)?;
                Some(view.columns.iter().map(|it| (it.name.clone(), it.pg_type)).collect())
            };
            self.scope.table_named(&name).map(|it| row_type(&it)).or_else(of_view)
        });
        found.ok_or_else(|| {
            let message = format!("relation \"{}\" does not exist", path.join("."));
            SqlError::new(SqlState::UNDEFINED_TABLE, message)
        })
    }

    /// `variable%TYPE` or `table.column%TYPE`.
    fn copied_type(&self, name: String, path: &[String]) -> Result<Variable, SqlError> {
        let (columns, column) = match (self.find(path), path) {
            (Some(Target { variable, field }), _) => {
                match (&self.program.variables[variable], field) {
                    (Variable { kind, element, .. }, None) => {
                        return Ok(Variable {
                            element: *element,
                            ..Variable::new(name, kind.clone())
                        });
                    }
                    (Variable { kind: Kind::Row(columns), .. }, Some(field)) => {
                        (columns.clone(), field)
                    }
                    _ => (Vec::new(), path.join(".")),
                }
            }
            (None, [table @ .., column]) if !table.is_empty() => {
                (self.columns_of(table)?, column.clone())
            }
            _ => return Err(unknown(path)),
        };
        let found = columns.into_iter().find(|(own, _)| *own == column);
        found.map(|(_, pg_type)| Variable::new(name, Kind::Of(pg_type))).ok_or_else(|| {
            let relation = path[..path.len() - 1].join(".");
            let message = format!("column \"{column}\" of relation \"{relation}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })
    }

    fn find(&self, path: &[String]) -> Option<Target> {
        match path {
            [name]
                if name.starts_with('$')
                    && position(name).is_some_and(|it| it < self.parameters) =>
            {
                Some(Target { variable: 1 + position(name)?, field: None })
            }
            _ => find(&self.frames, &self.program.variables, path),
        }
    }

    /// The variable, or the field of one, that the next tokens name.
    pub(super) fn variable(&mut self) -> Result<Target, SqlError> {
        let path = self.path()?;
        self.find(&path).ok_or_else(|| unknown(&path))
    }

    /// Whether the next tokens begin an assignment.
    pub(super) fn is_at_assignment(&mut self) -> bool {
        let start = self.at;
        let found = self.path().is_ok_and(|path| match self.peek() {
            Some(Token::Assignment | Token::Eq) => true,
            Some(Token::LBracket) => self.find(&path).is_some(),
            _ => false,
        });
        self.at = start;
        found
    }

    /// The same as [`Self::variable`], for one that gets a value.
    pub(super) fn target(&mut self) -> Result<Target, SqlError> {
        let target = self.variable()?;
        let Variable { name, constant, .. } = &self.program.variables[target.variable];
        if *constant {
            let message = format!("variable \"{name}\" is declared CONSTANT");
            return Err(SqlError::new(SqlState::ERROR_IN_ASSIGNMENT, message));
        }
        Ok(target)
    }

    pub(super) fn targets(&mut self) -> Result<Vec<Target>, SqlError> {
        let mut targets = vec![self.target()?];
        while self.takes(&Token::Comma) {
            targets.push(self.target()?);
        }
        match self.peek() {
            Some(token @ Token::LBracket) => Err(near(token)),
            _ => Ok(targets),
        }
    }

    /// What follows INTO.
    pub(super) fn destination(&mut self) -> Result<Destination, SqlError> {
        let strict = self.says(&["strict"]);
        Ok(Destination { strict, targets: self.targets()? })
    }
}

fn unknown(path: &[String]) -> SqlError {
    SqlError::syntax(format!("\"{}\" is not a known variable", path.join(".")))
}
