//! Hides the secrets of URLs in settings and in errors. Pure.

const HIDDEN: &str = "(hidden)";

/// Returns a value without the user, the password and the query of its URL. A password may have any character, also
/// one that is not escaped, so in doubt too much is hidden.
pub(crate) fn hide_in_value(value: &str) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value.to_owned() };
    let host_start = rest.rfind('@').unwrap_or(0);
    let path_end = rest.find('?').map(|at| at + 1);
    let Some(public) = rest.get(host_start..path_end.unwrap_or(rest.len())) else {
        return format!("{scheme}://{HIDDEN}");
    };
    let hidden_if = |is_hidden| if is_hidden { HIDDEN } else { "" };
    format!("{scheme}://{}{public}{}", hidden_if(host_start > 0), hidden_if(path_end.is_some()))
}

/// Returns a sentence without the users and the passwords of its URLs.
pub(crate) fn hide_in_text(text: &str) -> String {
    let words = text.split(' ').map(|word| if has_login(word) { hide_in_value(word) } else { word.to_owned() });
    Vec::from_iter(words).join(" ")
}

/// Returns whether a value has a URL with a user or a password.
pub(crate) fn has_login(value: &str) -> bool {
    value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_and_the_query_of_a_url_are_hidden() {
        for (value, shown) in [
            ("1@a.lan:9093", "1@a.lan:9093"),
            ("https://a/keys", "https://a/keys"),
            ("https://me:se@c/r et@a/keys", "https://(hidden)@a/keys"),
            ("https://me:secret@a/keys?key=secret", "https://(hidden)@a/keys?(hidden)"),
            ("https://me:sec?ret@a/keys", "https://(hidden)"),
            ("https://a/keys?user=me@a&key=secret", "https://(hidden)"),
        ] {
            assert_eq!(hide_in_value(value), shown);
        }
        assert_eq!(hide_in_text("`http://me:secret@a` is no 1@b"), "`http://(hidden)@a` is no 1@b");
    }
}
