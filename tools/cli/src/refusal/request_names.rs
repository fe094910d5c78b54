//! Removes the names of protocol requests from messages, because they mean nothing to someone who typed a command. It
//! works on text, since many commands quote the error of a client in a message of their own. Pure.

use ouzel_protocol::kafka::ApiKey;
use ouzel_protocol::native::Api;

/// Returns a message that says what happened, but not to which request.
pub(crate) fn without_request_names(message: &str) -> String {
    let words: Vec<&str> = message.split(' ').collect();
    let mut rest = &words[..];
    let mut plain = Vec::new();
    loop {
        let (text, replaced_count) = match rest {
            [] => return plain.join(" "),
            [name, "refused", "by", ..] if is_request(name) => ("broker", 3),
            [name, "at", _, "timed", "out", ..] if is_request(name) => ("a request to", 2),
            ["response", "to", name, "within", ..] if is_request(name) => ("response", 3),
            [word, ..] => (*word, 1),
        };
        plain.push(text);
        rest = &rest[replaced_count..];
    }
}

fn is_request(name: &str) -> bool {
    name == "login"
        || ApiKey::ALL.iter().any(|key| key.api().name == name)
        || Api::ALL.iter().any(|api| api.name().eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_keeps_everything_but_the_name_of_its_request() {
        for (message, expected) in [
            ("DescribeAcls refused by a:1: security is disabled", "broker a:1: security is disabled"),
            ("last error: produce refused by a:1: disk full", "last error: broker a:1: disk full"),
            ("OffsetFetch at a:1 timed out after 5s", "a request to a:1 timed out after 5s"),
            ("lost: no response to ListGroups within 5s", "lost: no response within 5s"),
            ("the copy failed:  twice", "the copy failed:  twice"),
        ] {
            assert_eq!(without_request_names(message), expected);
        }
    }
}
