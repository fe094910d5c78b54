//! The reason why a schema or a payload cannot be used. It is only shown.

const CHARACTERS_MAX: usize = 300;

/// An error of any library.
pub type Reason = Box<dyn std::error::Error + Send + Sync>;

/// Returns the beginning of a reason. Libraries quote whole schemas in their errors.
pub(crate) fn shortened(why: &(impl ToString + ?Sized)) -> String {
    why.to_string().chars().take(CHARACTERS_MAX).collect()
}
