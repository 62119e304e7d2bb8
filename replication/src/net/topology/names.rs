//! Matching region names as people type them.

use unicode_normalization::UnicodeNormalization;

use super::TopologyError;

/// How similar a region's name must be to an unknown one to be suggested (Jaro-Winkler, 0 to 1).
const SIMILAR: f64 = 0.8;

/// Rows and columns with these names are a spreadsheet's summaries.
const SUMMARIES: [&str; 8] = ["total", "sum", "average", "avg", "mean", "median", "min", "max"];

pub(super) fn is_summary(name: &str) -> bool {
    SUMMARIES.contains(&folded(name).as_str())
}

/// A name without what people and programs vary: letter case, word separators and Unicode form.
pub(super) fn folded(name: &str) -> String {
    name.nfkc()
        .filter(|c| !c.is_whitespace() && !"-_".contains(*c))
        .flat_map(char::to_lowercase)
        .collect()
}

/// The index of the region with exactly this name, or else of the only one that folds to the same.
pub(super) fn find(regions: &[String], name: &str) -> Option<usize> {
    regions.iter().position(|region| region == name).or_else(|| {
        let name = folded(name);
        let mut alike = (0..regions.len()).filter(|index| folded(&regions[*index]) == name);
        alike.next().filter(|_| alike.next().is_none())
    })
}

/// Like [`find`], but a user may also type a word that only one label has, such as a region's code.
pub(super) fn typed(regions: &[String], name: &str) -> Option<usize> {
    find(regions, name).or_else(|| {
        let name = Some(folded(name)).filter(|it| !it.is_empty())?;
        let has_word = |at: &usize| {
            regions[*at]
                .split([' ', '(', ')', '[', ']', ',', ':', '/'])
                .any(|word| folded(word) == name)
        };
        let mut alike = (0..regions.len()).filter(has_word);
        alike.next().filter(|_| alike.next().is_none())
    })
}

pub(super) fn unknown(regions: &[String], name: &str) -> TopologyError {
    TopologyError::NoSuchRegion { region: name.to_owned(), regions: regions.to_vec() }
}

/// The indexes of the chosen regions; of all regions if `only` is empty.
///
/// Lists are typed with commas, so a name that contains one arrives in two pieces. They are joined
/// again.
pub(super) fn choose(regions: &[String], only: &[String]) -> Result<Vec<usize>, TopologyError> {
    if only.is_empty() {
        return Ok((0..regions.len()).collect());
    }
    let mut pieces = only.iter().map(|name| name.trim()).peekable();
    let mut chosen = Vec::new();
    while let Some(name) = pieces.next() {
        let joined = pieces.peek().and_then(|next| find(regions, &format!("{name},{next}")));
        chosen.push(match (typed(regions, name), joined) {
            (Some(region), None) => region,
            (_, Some(region)) => {
                pieces.next();
                region
            }
            (None, None) => return Err(unknown(regions, name)),
        });
    }
    Ok(chosen)
}

/// The end of the message about an unknown region: a suggestion, and the regions that exist.
pub(super) fn advice(name: &str, regions: &[String]) -> String {
    let name = folded(name);
    let similarity = |region: &String| {
        let region = folded(region);
        let similarity = strsim::jaro_winkler(&name, &region);
        let is_part = name.len() > 2 && region.contains(&name);
        if is_part { similarity.max(SIMILAR) } else { similarity }
    };
    let rated = regions.iter().rev().map(|region| (similarity(region), region));
    let closest = rated.max_by(|one, other| one.0.total_cmp(&other.0));
    let all = regions.join(", ");
    match closest.filter(|(similarity, _)| *similarity >= SIMILAR) {
        Some((_, region)) => format!("did you mean {region:?}? The regions are {all}"),
        None => format!("the regions are {all}"),
    }
}
