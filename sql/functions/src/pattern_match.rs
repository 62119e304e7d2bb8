//! Chooses the match of a regular expression, and those of its groups, as PostgreSQL does.
//!
//! The crate `regex` finds where a match starts, but it takes the first alternative that fits. In
//! PostgreSQL the whole expression matches the longest or the shortest text that it can, and then so
//! does each of its parts, from left to right.
//!
//! Source: "Regular Expression Matching Rules" in PostgreSQL's documentation.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

use meridian_sql_types::{SqlError, SqlState};
use regex::Regex;
use regex_automata::hybrid::dfa::{DFA, OverlappingState};
use regex_automata::nfa::thompson::NFA;
use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, Repetition, RepetitionKind, RepetitionRange};

/// The bytes that a whole match covers, and then those of each group.
pub(crate) type Groups = Vec<Option<Range<usize>>>;

/// The most memory that the automata for the parts of one expression may take.
const MAX_BYTES: usize = 64 << 20;

/// The length in bytes from which building two DFAs is cheaper than trying each division of a text.
const LONG_TEXT: usize = 200;

/// A compiled regular expression.
pub(crate) struct Pattern {
    regex: Regex,
    /// Built at the first match; `None` if `regex` chooses the same matches.
    root: OnceCell<Result<Option<Node>, SqlError>>,
}

impl Pattern {
    pub(crate) fn new(regex: Regex) -> Self {
        Self { regex, root: OnceCell::new() }
    }

    pub(crate) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// The first match that starts at or after a byte.
    pub(crate) fn find(&self, text: &str, from: usize) -> Result<Option<Groups>, SqlError> {
        let Some(found) = self.regex.captures_at(text, from) else { return Ok(None) };
        let root = self.root.get_or_init(|| Builder::root(self.regex.as_str()));
        let Some(root) = root.as_ref().map_err(Clone::clone)? else {
            return Ok(Some(found.iter().map(|group| Some(group?.range())).collect()));
        };
        let (start, mut groups) = (found.get_match().start(), vec![None; found.len()]);
        let end = root.automaton.end(text, start..text.len(), root.is_lazy);
        groups[0] = end.map(|end| start..end);
        end.and_then(|end| root.divide(text, start..end, &mut groups))
            .ok_or_else(|| SqlError::internal("a match cannot be divided into its groups"))?;
        Ok(Some(groups))
    }
}

/// Finds the matches that start at the start of a range. Constraints see the text around it.
struct Automaton {
    pattern: String,
    machine: PikeVM,
    cache: RefCell<Cache>,
}

impl Automaton {
    fn new(pattern: String) -> Option<Self> {
        let all = PikeVM::config().match_kind(MatchKind::All);
        let machine = PikeVM::builder().configure(all).build(&pattern).ok()?;
        Some(Self { pattern, cache: machine.create_cache().into(), machine })
    }

    /// The end of the shortest or the longest match.
    fn end(&self, text: &str, within: Range<usize>, shortest: bool) -> Option<usize> {
        let input = Input::new(text).span(within).anchored(Anchored::Yes).earliest(shortest);
        Some(self.machine.find(&mut self.cache.borrow_mut(), input)?.end())
    }

    fn covers(&self, text: &str, range: Range<usize>) -> bool {
        Some(range.end) == self.end(text, range, false)
    }

    /// In one pass, the ends of all matches that start with a range, or, `backwards`, the starts of
    /// all that end with it. `None` if a word boundary meets text that is not ASCII.
    fn boundaries(
        &self,
        text: &str,
        within: Range<usize>,
        backwards: bool,
    ) -> Option<BTreeSet<usize>> {
        let dfa = DFA::builder()
            .configure(DFA::config().match_kind(MatchKind::All).unicode_word_boundary(true))
            .thompson(NFA::config().reverse(backwards))
            .build(&self.pattern)
            .ok()?;
        let search = if backwards {
            DFA::try_search_overlapping_rev
        } else {
            DFA::try_search_overlapping_fwd
        };
        let input = Input::new(text).span(within).anchored(Anchored::Yes);
        let (mut cache, mut state, mut all) =
            (dfa.create_cache(), OverlappingState::start(), BTreeSet::new());
        loop {
            search(&dfa, &mut cache, &input, &mut state).ok()?;
            let Some(found) = state.get_match() else { return Some(all) };
            all.insert(found.offset());
        }
    }
}

/// A part of an expression.
struct Node {
    automaton: Automaton,
    /// Whether it prefers the shortest match.
    is_lazy: bool,
    parts: Parts,
}

enum Parts {
    /// It has no groups.
    None,
    Group(usize, Box<Node>),
    Alternatives(Vec<Node>),
    /// Each part, with all that follows it.
    Sequence(Vec<(Node, Automaton)>),
    /// A part that need not occur, and how often it may.
    Optional(Box<Node>, Option<u32>),
}

impl Node {
    /// Finds the groups in a range that this part matches.
    fn divide(&self, text: &str, mut range: Range<usize>, groups: &mut Groups) -> Option<()> {
        match &self.parts {
            Parts::None => Some(()),
            Parts::Group(number, inner) => {
                groups[*number] = Some(range.clone());
                inner.divide(text, range, groups)
            }
            Parts::Alternatives(all) => {
                let first = all.iter().find(|it| it.automaton.covers(text, range.clone()))?;
                first.divide(text, range, groups)
            }
            Parts::Sequence(all) => all.iter().try_for_each(|(part, rest)| {
                let (start, end) = (range.start, range.end);
                range.start = part.end_in_long_text(text, start..end, rest).or_else(|| {
                    part.end_before(text, start..end, |at| rest.covers(text, at..end))
                })?;
                part.divide(text, start..range.start, groups)
            }),
            Parts::Optional(part, most) => {
                if range.is_empty() && (part.is_lazy || !part.automaton.covers(text, range.clone()))
                {
                    return Some(());
                }
                // Checking the rest after each occurrence takes quadratic time, and is seldom needed.
                let last =
                    |checks_rest| part.last_occurrence(text, range.clone(), *most, checks_rest);
                let start = last(false).or_else(|| last(true))?;
                part.divide(text, start..range.end, groups)
            }
        }
    }

    /// The end that this part prefers before `rest`, found in linear time.
    fn end_in_long_text(&self, text: &str, range: Range<usize>, rest: &Automaton) -> Option<usize> {
        if range.len() < LONG_TEXT {
            return None;
        }
        let ends = self.automaton.boundaries(text, range.clone(), false)?;
        let both = &ends & &rest.boundaries(text, range, true)?;
        if self.is_lazy { both.first() } else { both.last() }.copied()
    }

    /// The end that this part prefers among those that `allows` accepts.
    fn end_before(
        &self,
        text: &str,
        within: Range<usize>,
        allows: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let best = self.automaton.end(text, within.clone(), self.is_lazy)?;
        let fits = |&at: &usize| {
            text.is_char_boundary(at)
                && allows(at)
                && (at == best || self.automaton.covers(text, within.start..at))
        };
        if self.is_lazy {
            (best..=within.end).find(fits)
        } else {
            (within.start..=best).rfind(fits)
        }
    }

    /// Divides a range into up to `most` nonempty matches of this part, and returns the start of the last.
    fn last_occurrence(
        &self,
        text: &str,
        mut range: Range<usize>,
        mut most: Option<u32>,
        checks_rest: bool,
    ) -> Option<usize> {
        let (mut last, mut rest) = (range.start, None);
        while !range.is_empty() {
            if let Some(left) = &mut most {
                (*left, rest) = (left.checked_sub(1)?, None);
            }
            if checks_rest && rest.is_none() {
                let left = most.map_or_default(|it| it.to_string());
                rest = Some(Automaton::new(format!("(?:{}){{0,{left}}}", self.automaton.pattern))?);
            }
            last = range.start;
            let allows =
                |at| at > last && rest.as_ref().is_none_or(|it| it.covers(text, at..range.end));
            range.start = self.end_before(text, range.clone(), allows)?;
        }
        Some(last)
    }
}

/// Whether a part prefers the shortest match; `None` if all its matches have one length.
fn laziness(part: &Ast) -> Option<bool> {
    match part {
        Ast::Alternation(_) => Some(false),
        Ast::Repetition(it)
            if !matches!(it.op.kind, RepetitionKind::Range(RepetitionRange::Exactly(_))) =>
        {
            Some(!it.greedy)
        }
        _ => children(part).iter().find_map(laziness),
    }
}

fn children(part: &Ast) -> &[Ast] {
    match part {
        Ast::Alternation(it) => &it.asts,
        Ast::Concat(it) => &it.asts,
        Ast::Group(it) => std::slice::from_ref(&it.ast),
        Ast::Repetition(it) => std::slice::from_ref(&it.ast),
        _ => &[],
    }
}

fn contains(part: &Ast, test: &dyn Fn(&Ast) -> bool) -> bool {
    test(part) || children(part).iter().any(|child| contains(child, test))
}

fn has_groups(part: &Ast) -> bool {
    contains(part, &|it| matches!(it, Ast::Group(group) if group.is_capturing()))
}

fn too_complex() -> SqlError {
    let message = "invalid regular expression: regular expression is too complex";
    SqlError::new(SqlState::INVALID_REGULAR_EXPRESSION, message)
}

struct Builder<'p> {
    pattern: &'p str,
    /// The flags at the start of the pattern, which hold for all its parts.
    flags: &'p str,
    bytes: usize,
}

impl<'p> Builder<'p> {
    fn root(pattern: &'p str) -> Result<Option<Node>, SqlError> {
        let syntax = Parser::new().parse(pattern).map_err(|_| too_complex())?;
        let first = if let Ast::Alternation(all) = &syntax { &all.asts[0] } else { &syntax };
        let first =
            if let Ast::Concat(all) = first { &all.asts } else { std::slice::from_ref(first) };
        let flags = first.iter().take_while(|it| matches!(it, Ast::Flags(_))).last();
        let flags = &pattern[..flags.map_or(0, |it| it.span().end.offset)];
        // PostgreSQL has no flags in other places, and so no rules for them.
        let has_inner_flags = contains(&syntax, &|part| match part {
            Ast::Flags(it) => it.span.end.offset > flags.len(),
            Ast::Group(it) => it.flags().is_some_and(|own| !own.items.is_empty()),
            _ => false,
        });
        let may_differ = contains(&syntax, &|part| match part {
            Ast::Repetition(it) => !it.greedy || !children(&it.ast).is_empty(),
            other => matches!(other, Ast::Alternation(_)),
        });
        (may_differ && !has_inner_flags)
            .then(|| Self { pattern, flags, bytes: 0 }.node(&syntax))
            .transpose()
    }

    fn text(&self, parts: &[Ast]) -> &'p str {
        let ends = parts.first().zip(parts.last());
        ends.map_or("", |(first, last)| {
            &self.pattern[first.span().start.offset..last.span().end.offset]
        })
    }

    fn automaton(&mut self, pattern: &str) -> Result<Automaton, SqlError> {
        let built = Automaton::new(format!("{}{pattern}", self.flags)).ok_or_else(too_complex)?;
        self.bytes += built.machine.get_nfa().memory_usage() + built.cache.borrow().memory_usage();
        if self.bytes > MAX_BYTES { Err(too_complex()) } else { Ok(built) }
    }

    fn leaf(&mut self, pattern: &str, laziness: Option<bool>) -> Result<Node, SqlError> {
        Ok(Node {
            automaton: self.automaton(pattern)?,
            is_lazy: laziness == Some(true),
            parts: Parts::None,
        })
    }

    fn node(&mut self, part: &Ast) -> Result<Node, SqlError> {
        let parts = match part {
            _ if !has_groups(part) => Parts::None,
            Ast::Group(group) => match group.capture_index() {
                Some(number) => Parts::Group(number as usize, Box::new(self.node(&group.ast)?)),
                None => return self.node(&group.ast),
            },
            Ast::Alternation(all) => Parts::Alternatives(
                all.asts.iter().map(|it| self.node(it)).collect::<Result<_, _>>()?,
            ),
            Ast::Repetition(repeated) => self.repetition(repeated, laziness(part))?,
            _ => self.sequence(children(part))?,
        };
        Ok(Node { parts, ..self.leaf(self.text(std::slice::from_ref(part)), laziness(part))? })
    }

    /// Neighbours without groups are one part, as long as they have the same preference.
    fn sequence(&mut self, mut rest: &[Ast]) -> Result<Parts, SqlError> {
        let mut parts = Vec::new();
        while rest.iter().any(has_groups) {
            let first = rest.iter().find_map(laziness);
            let disagrees = |part: &Ast| laziness(part).is_some_and(|own| Some(own) != first);
            let plain =
                rest.iter().take_while(|it| !has_groups(it) && !contains(it, &disagrees)).count();
            let part = if plain == 0 {
                self.node(&rest[0])?
            } else {
                self.leaf(self.text(&rest[..plain]), first)?
            };
            rest = &rest[plain.max(1)..];
            parts.push((part, self.automaton(self.text(rest))?));
        }
        Ok(Parts::Sequence(parts))
    }

    /// Only the last occurrence sets the groups.
    fn repetition(
        &mut self,
        repeated: &Repetition,
        laziness: Option<bool>,
    ) -> Result<Parts, SqlError> {
        let (least, most) = match repeated.op.kind {
            RepetitionKind::ZeroOrOne => (0, Some(1)),
            RepetitionKind::ZeroOrMore => (0, None),
            RepetitionKind::OneOrMore => (1, None),
            RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, Some(count)),
            RepetitionKind::Range(RepetitionRange::AtLeast(least)) => (least, None),
            RepetitionKind::Range(RepetitionRange::Bounded(least, most)) => (least, Some(most)),
        };
        if most == Some(0) {
            return Ok(Parts::None);
        }
        let (one, last) =
            (self.text(std::slice::from_ref(&repeated.ast)), self.node(&repeated.ast)?);
        if least == 0 {
            return Ok(Parts::Optional(Box::new(last), most));
        }
        let most = most.map_or_default(|most| (most - 1).to_string());
        let others = self.leaf(&format!("{one}{{{},{most}}}", least - 1), laziness)?;
        Ok(Parts::Sequence(vec![(others, self.automaton(one)?), (last, self.automaton("")?)]))
    }
}
