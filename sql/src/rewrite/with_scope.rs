//! Tracks which WITH queries are in scope while a visitor walks a statement.

use std::collections::BTreeSet;
use std::ops::Range;

use datafusion::sql::sqlparser::ast::{Ident, With};

/// A WITH query.
#[derive(Clone)]
pub(super) struct Definition {
    pub(super) name: String,
    /// `None` if the query's text does not show them.
    pub(super) columns: Option<Vec<Ident>>,
    /// The names that several different columns have.
    pub(super) ambiguous: BTreeSet<String>,
}

#[derive(Clone, Default)]
pub(super) struct WithScope {
    /// Inner definitions come last.
    visible: Vec<Definition>,
    levels: Vec<Level>,
}

/// A query that the visitor has entered.
#[derive(Clone)]
struct Level {
    /// How many definitions it inherits.
    inherited: usize,
    /// Without RECURSIVE, a WITH query sees neither itself nor the ones that follow it.
    hidden: Vec<Definition>,
    /// The positions of its own definitions whose bodies the visitor has yet to enter.
    unvisited: Range<usize>,
    is_recursive: bool,
}

impl WithScope {
    /// Enters a query. The caller then defines each of its WITH queries, in order.
    /// Returns whether the query is the body of a WITH query whose columns are known.
    pub(super) fn enter(&mut self, with: Option<&With>) -> bool {
        let position = self.levels.last_mut().and_then(|outer| outer.unvisited.next());
        let own = position.and_then(|position| self.visible.get(position));
        let is_known = own.is_some_and(|it| it.columns.is_some());
        let sees_all = self.levels.last().is_some_and(|outer| outer.is_recursive);
        let inherited = position.filter(|_| !sees_all).unwrap_or(self.visible.len());
        self.levels.push(Level {
            inherited,
            hidden: self.visible.split_off(inherited),
            unvisited: inherited..inherited + with.map_or(0, |it| it.cte_tables.len()),
            is_recursive: with.is_some_and(|it| it.recursive),
        });
        is_known
    }

    pub(super) fn leave(&mut self) {
        if let Some(level) = self.levels.pop() {
            self.visible.splice(level.inherited.., level.hidden);
        }
    }

    pub(super) fn define(&mut self, definition: Definition) {
        self.visible.push(definition);
    }

    pub(super) fn get(&self, name: &str) -> Option<&Definition> {
        self.visible.iter().rfind(|it| it.name == name)
    }
}
