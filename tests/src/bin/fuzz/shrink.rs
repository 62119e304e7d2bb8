//! Reduces a script to what its difference needs.

use crate::author::{Author, Statement};
use crate::chance::Chance;
use crate::compare::code;
use crate::forms::Forms;
use crate::schema::Table;
use crate::servers::{Counts, Difference, Servers, Sessions};

/// Where a smaller script is tried.
pub enum Stage<'s> {
    /// From the beginning, in new sessions.
    Fresh(&'s Servers),
    /// In sessions that already have the rows. The script is one query.
    Running(&'s mut Sessions),
}

/// A script whose last statement has two answers.
pub struct Shrinker<'s> {
    pub stage: Stage<'s>,
    pub tables: &'s [Table],
    pub forms: &'s Forms,
    pub script: Vec<Statement>,
    pub difference: Difference,
    /// How many more scripts it may try.
    pub attempts: usize,
}

impl Shrinker<'_> {
    /// Leaves out the statements that are not needed, and makes the others simpler.
    pub async fn shrink(&mut self) {
        self.fewer_statements().await;
        for at in (0..self.script.len()).rev() {
            self.smaller_choices(at).await;
            self.fewer_choices(at).await;
        }
        self.fewer_statements().await;
    }

    /// Takes another script if it ends with the same kind of difference.
    async fn take(&mut self, script: Vec<Statement>) -> bool {
        let Some(left) = self.attempts.checked_sub(1) else { return false };
        self.attempts = left;
        let mut fresh;
        let sessions = match &mut self.stage {
            Stage::Fresh(servers) => {
                fresh = servers.sessions(self.tables).await;
                &mut fresh
            }
            Stage::Running(_) if !script[0].reads => return false,
            Stage::Running(sessions) => sessions,
        };
        let mut found = None;
        for statement in &script {
            if sessions.diverged {
                return false;
            }
            found = sessions.run(statement, &mut Counts::default()).await;
        }
        let kind = |d: &Difference| [d.what, code(&d.meridian), code(&d.postgres)].join(" ");
        let Some(found) = found.filter(|found| kind(found) == kind(&self.difference)) else {
            return false;
        };
        (self.script, self.difference) = (script, found);
        true
    }

    /// Leaves out halves, quarters and so on, but never the last statement.
    async fn fewer_statements(&mut self) {
        let mut size = self.script.len() / 2;
        while size > 0 {
            let mut from = 0;
            while from + 1 < self.script.len() {
                let to = (from + size).min(self.script.len() - 1);
                let left = [&self.script[..from], &self.script[to..]].concat();
                if !self.take(left).await {
                    from = to;
                }
            }
            size /= 2;
        }
    }

    /// Writes a statement again, from other choices.
    async fn rewrite(&mut self, at: usize, choices: Vec<usize>) -> bool {
        let written = Author::write(self.tables, self.forms, Chance::new(choices, None));
        if written.text == self.script[at].text {
            self.script[at] = written;
            return true;
        }
        let mut script = self.script.clone();
        script[at] = written;
        self.take(script).await
    }

    async fn fewer_choices(&mut self, at: usize) {
        let mut size = self.script[at].choices.len() / 2;
        while size > 0 {
            let mut from = 0;
            while from < self.script[at].choices.len() {
                let choices = &self.script[at].choices;
                let to = (from + size).min(choices.len());
                let left = [&choices[..from], &choices[to..]].concat();
                if !self.rewrite(at, left).await {
                    from = to;
                }
            }
            size /= 2;
        }
    }

    async fn smaller_choices(&mut self, at: usize) {
        for place in 0..self.script[at].choices.len() {
            let Some(&choice) = self.script[at].choices.get(place) else { break };
            for smaller in [0, choice / 2, choice.saturating_sub(1)] {
                let mut choices = self.script[at].choices.clone();
                if smaller < choice {
                    choices[place] = smaller;
                    if self.rewrite(at, choices).await {
                        break;
                    }
                }
            }
        }
    }
}
