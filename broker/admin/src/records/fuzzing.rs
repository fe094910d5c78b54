//! Gives `tools/fuzz` access to filters and searches, without a broker or a request.

use super::filter::{Filter, Outcome};
use super::pacer::Pacer;
use super::search::Search;

/// Returns the JSON Pointers of the fields of a value that satisfy a filter, which are none if the value doesn't match.
/// Returns `None` if the value is not JSON, and fails if the filter is malformed.
pub async fn filter(filter: &str, value: &[u8]) -> Result<Option<Vec<String>>, String> {
    Ok(match Filter::parse(filter)?.apply(value, &mut Pacer::new()).await {
        Outcome::Match(pointers) => Some(pointers),
        Outcome::Mismatch | Outcome::TooDeep => Some(Vec::new()),
        Outcome::NotJson => None,
    })
}

/// Returns whether a search for a text finds a value.
pub async fn search(text: &str, value: &[u8]) -> bool {
    Search::new(text).finds(value, &mut Pacer::new()).await
}
