//! PostgreSQL's operator precedence, so that expressions get only the parentheses they need.

/// How tightly an expression binds, from OR to an operand that needs no parentheses anywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Or,
    And,
    Not,
    Is,
    Comparison,
    Pattern,
    Other,
    Sum,
    Product,
    Power,
    TimeZone,
    Sign,
    Cast,
    Operand,
}

impl Level {
    /// The level of the loosest operator of a form that is outside of its parentheses.
    pub fn of(form: &str) -> Self {
        if form.starts_with("CASE ") {
            return Self::Operand;
        }
        let mut depth = 0;
        let mut outside = String::new();
        for character in form.chars() {
            depth -= i32::from(")]".contains(character));
            if depth == 0 {
                outside.push(character);
            }
            depth += i32::from("([".contains(character));
        }
        let between = outside.contains(" BETWEEN ");
        let unquoted: String = outside.split('\'').step_by(2).collect();
        let levels = unquoted.split(' ').enumerate().map(|(place, word)| match word {
            "OR" => Self::Or,
            "AND" if !between => Self::And,
            "NOT" if place == 0 => Self::Not,
            "IS" | "ISNULL" | "NOTNULL" => Self::Is,
            "=" | "<>" | "<" | ">" | "<=" | ">=" => Self::Comparison,
            "BETWEEN" | "IN" | "LIKE" | "ILIKE" | "SIMILAR" | "OVERLAPS" => Self::Pattern,
            "+" | "-" if place == 0 => Self::Sign,
            "+" | "-" => Self::Sum,
            "*" | "/" | "%" => Self::Product,
            "^" => Self::Power,
            "AT" => Self::TimeZone,
            _ if !word.is_empty() && word.chars().all(|c| c.is_ascii_punctuation()) => {
                if word.starts_with('(') { Self::Operand } else { Self::Other }
            }
            _ if word.contains("::") || word.ends_with(']') => Self::Cast,
            _ => Self::Operand,
        });
        levels.min().unwrap_or(Self::Operand)
    }

    /// Whether an operand of level `inner` needs parentheses beside an operator of this level.
    pub fn encloses(self, inner: Self, on_the_left: bool) -> bool {
        let associates = !matches!(self, Self::Is | Self::Comparison | Self::Pattern);
        self != Self::Operand && (inner < self || inner == self && !(on_the_left && associates))
    }
}

#[cfg(test)]
mod tests {
    use super::Level;

    #[test]
    fn a_form_binds_like_its_loosest_operator_outside_of_parentheses() {
        assert_eq!(Level::of("$int BETWEEN $int AND $int"), Level::Pattern);
        assert_eq!(Level::of("$int IS NOT DISTINCT FROM $int"), Level::Is);
        assert_eq!(Level::of("abs($int + $int)"), Level::Operand);
        assert_eq!(Level::of("$jsonb ->> 'a = b'"), Level::Other);
        assert_eq!(Level::of("- $int"), Level::Sign);
        assert!(Level::Sum.encloses(Level::Sum, false));
        assert!(!Level::Sum.encloses(Level::Sum, true));
        assert!(!Level::And.encloses(Level::Is, true));
    }
}
