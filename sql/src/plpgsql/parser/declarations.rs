//! Parses the declarations of a block, and the variables that statements assign to.

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_sql_catalog::ColumnInfo;
use meridian_sql_catalog::lookup::split;
use meridian_sql_parser::build;
use meridian_sql_parser::parameters::position;
use meridian_sql_parser::parse::parse_part;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{Reader, near};
use crate::plpgsql::names::find;
use crate::plpgsql::program::{Action, Destination, Kind, Target, Variable};
use crate::rewrite::dialect::without_precision;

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
                let columns = self.relation(&path)?.1.into_iter().map(|it| (it.name, it.pg_type));
                return Ok(Variable::new(name, Kind::Row(columns.collect())));
            }
            self.expect("type")?;
            return self.copied_type(name, &path);
        }
        self.at = start;
        let data_type = self.data_type()?;
        if matches!(&data_type, ast::DataType::Custom(name, _) if split(name).is_some_and(|it| it.1 == "record"))
        {
            return Ok(Variable::new(name, Kind::Record));
        }
        let (plain, precision) = without_precision(&data_type);
        let element = match &plain {
            ast::DataType::Array(
                ast::ArrayElemTypeDef::SquareBracket(element, _)
                | ast::ArrayElemTypeDef::Qualified(element, _),
            ) => PgType::from_sql(element).ok().filter(|it| *it != it.without_modifier()),
            _ => None,
        };
        let declared =
            Variable::declared(&self.scope.snapshot, name, self.scope.routine_type(&plain)?);
        Ok(Variable { element, precision, ..declared })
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

    /// The id and the columns of a table, a view or a composite type.
    fn relation(&self, path: &[String]) -> Result<(u64, Vec<ColumnInfo>), SqlError> {
        let name =
            ast::ObjectName::from(path.iter().map(|it| build::quoted(it)).collect::<Vec<_>>());
        let of_relation =
            object_name_to_table_reference(name.clone(), true).ok().and_then(|name| {
                let of_view = || self.scope.view_named(&name).map(|it| (it.id, it.columns.clone()));
                let table = self.scope.table_named(&name);
                table.map(|it| (it.id, it.columns[..it.shown()].to_vec())).or_else(of_view)
            });
        let of_type = || {
            let own = self.scope.composite_type(&ast::DataType::Custom(name, Vec::new()))?;
            Some((own.id, own.columns(&self.scope.snapshot)))
        };
        of_relation.or_else(of_type).ok_or_else(|| {
            let message = format!("relation \"{}\" does not exist", path.join("."));
            SqlError::new(SqlState::UNDEFINED_TABLE, message)
        })
    }

    /// `variable%TYPE` or `table.column%TYPE`.
    fn copied_type(&self, name: String, path: &[String]) -> Result<Variable, SqlError> {
        let catalog = &self.scope.snapshot;
        let found = match (self.find(path), path) {
            (Some(Target { variable, field }), _) => {
                match (&self.program.variables[variable], field) {
                    (&Variable { ref kind, element, domain, precision, .. }, None) => {
                        Some(Variable {
                            element,
                            domain,
                            precision,
                            ..Variable::new(name, kind.clone())
                        })
                    }
                    (Variable { kind: Kind::Row(columns), .. }, Some(field)) => columns
                        .iter()
                        .find(|it| it.0 == field)
                        .map(|it| Variable::new(name, Kind::Of(it.1))),
                    _ => None,
                }
            }
            (None, [table @ .., column]) if !table.is_empty() => {
                let (id, columns) = self.relation(table)?;
                columns.iter().find(|it| it.name == *column).map(|column| Variable {
                    domain: catalog
                        .column_type(id, column.id)
                        .filter(|it| it.domain().is_some())
                        .map(|it| it.id),
                    precision: catalog.time_precision(id, column.id),
                    ..Variable::new(name, Kind::Of(column.pg_type))
                })
            }
            _ => return Err(unknown(path)),
        };
        found.ok_or_else(|| {
            let (relation, column) = (path[..path.len() - 1].join("."), &path[path.len() - 1]);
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
        self.program.variables[target.variable].require_writable().map(|()| target)
    }

    /// The same, for one that gets a value which is no row.
    pub(super) fn scalar_target(&mut self) -> Result<Target, SqlError> {
        let target = self.target()?;
        let Variable { name, kind, .. } = &self.program.variables[target.variable];
        if target.field.is_none() && !matches!(kind, Kind::Of(_)) {
            return Err(SqlError::syntax(format!("\"{name}\" is not a scalar variable")));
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
