//! Regular expressions that can match a text in several ways.

use crate::author::Author;

const QUANTIFIERS: &[&str] = &["", "", "", "", "*", "+", "?", "*?", "+?", "{2}", "{1,2}", "{1,1}?"];

impl Author<'_> {
    /// A query for the groups of the first match, and the extent of all matches.
    pub fn pattern_match(&mut self) -> String {
        let text: String =
            (0..self.chance.below(8)).map(|_| *self.chance.pick(&["a", "b", "é"])).collect();
        // Contrary to its manual, PostgreSQL can ignore `{1,1}?` on a group that ends another group.
        let pattern = self.pattern(2).replace("){1,1}?)", "){2,2}?)");
        let operands = format!("'{text}', '{pattern}'");
        format!("SELECT regexp_match({operands}), regexp_replace({operands}, '<\\&>', 'g')")
    }

    fn pattern(&mut self, depth: usize) -> String {
        let mut text = String::new();
        for place in 0..=self.chance.below(3) {
            if place > 0 && self.chance.one_in(3) {
                text += "|";
            }
            text += &match self.chance.below(5) {
                0 | 1 if depth > 0 => format!("({})", self.pattern(depth - 1)),
                _ => (*self.chance.pick(&["a", "b", ".", "[ab]"])).to_owned(),
            };
            text += *self.chance.pick(QUANTIFIERS);
        }
        text
    }
}
