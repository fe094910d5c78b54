//! One record as JSON. Bytes are shown as text if they are UTF-8 without invisible characters, else as hex. The shown
//! part of a record is limited, and `bytes` has the full size of each field.

use ouzel_admin_api::{Content, Field, FieldSchema, Header, RecordRow};
use ouzel_protocol::{BatchError, BatchHeader, Record};
use ouzel_schemas::DecodedPayload;

use crate::limits::ADMIN_RECORD_HEADER_COUNT_MAX;

/// Returns a record as JSON. Key, headers and value share `bytes_max`, in this order.
pub(super) fn of(
    record: &Record<'_>,
    [key, value]: &[Option<DecodedPayload>; 2],
    bytes_max: usize,
    matches: Option<Vec<String>>,
) -> RecordRow {
    let mut left = bytes_max;
    let key = payload(record.key, key.as_ref(), &mut left);
    let header_count = record.headers.len();
    let headers: Vec<_> = record
        .headers
        .clone()
        .take(ADMIN_RECORD_HEADER_COUNT_MAX)
        .map(|header| Header { key: field(Some(header.key), &mut left), value: field(header.value, &mut left) })
        .collect();
    RecordRow::Record {
        offset: record.offset.0,
        timestamp: record.timestamp,
        key,
        headers_left_out: header_count - headers.len(),
        headers,
        value: payload(record.value, value.as_ref(), &mut left),
        matches,
    }
}

/// Returns the row for a record whose value a filter cannot check.
pub(super) fn unchecked(record: &Record<'_>, why: &str) -> RecordRow {
    RecordRow::Unreadable {
        offset: record.offset.0,
        last_offset: record.offset.0,
        unreadable: format!("the filter cannot check this value: {why}"),
    }
}

/// Returns one row for all records of a batch that cannot be decoded.
pub(super) fn unreadable(header: &BatchHeader, why: &BatchError) -> RecordRow {
    RecordRow::Unreadable {
        offset: header.base_offset.0,
        last_offset: header.last_offset().0,
        unreadable: why.to_string(),
    }
}

/// Returns a key or a value: the JSON that its schema gives, or else its bytes.
fn payload(bytes: Option<&[u8]>, decoded: Option<&DecodedPayload>, left: &mut usize) -> Option<Field> {
    let Some(DecodedPayload { id, json }) = decoded else { return field(bytes, left) };
    let (shown, schema) = match json {
        Ok((format, text)) => {
            // Escaping is slow, so we stop at the first character that is not shown, which marks the field as cut.
            let text = text.get(..text.ceil_char_boundary(*left + 1)).unwrap_or(text);
            (field(Some(escaped(text).as_bytes()), left), FieldSchema::Decoded { id: id.0, format: format.label() })
        }
        Err(why) => (field(bytes, left), FieldSchema::Failed { id: id.0, error: why.clone() }),
    };
    Some(Field { bytes: bytes?.len(), schema: Some(schema), ..shown? })
}

/// Writes the invisible characters of a JSON text as escapes, so that the text is not shown as hex.
fn escaped(json: &str) -> String {
    if is_shown(json) {
        return json.to_owned();
    }
    let escape = |character: char| {
        let text = character.to_string();
        if is_shown(&text) { text } else { format!("\\u{:04x}", u32::from(character)) }
    };
    json.chars().map(escape).collect()
}

fn field(bytes: Option<&[u8]>, left: &mut usize) -> Option<Field> {
    let bytes = bytes?;
    let (content, end) = match std::str::from_utf8(bytes).ok().filter(|text| is_shown(without_json_bom(text))) {
        Some(text) => {
            let end = text.floor_char_boundary(*left);
            (Content::Text(text.get(..end).unwrap_or_default().to_owned()), end)
        }
        None => {
            let part = bytes.get(..*left).unwrap_or(bytes);
            (Content::Hex(hex(part)), part.len())
        }
    };

    *left -= end;
    Some(Field { bytes: bytes.len(), content, cut: end < bytes.len(), schema: None })
}

/// Skips the byte order mark that .NET puts before JSON.
fn without_json_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').filter(|rest| rest.starts_with(['{', '['])).unwrap_or(text)
}

/// Returns whether a reader sees all characters of a text, in their order. JSON needs at most two characters for each
/// byte of such a text, which bounds the size of a response.
fn is_shown(text: &str) -> bool {
    let mut before = '\0';
    text.chars().all(|character| {
        let joins = matches!(character, JOINER | NON_JOINER) && !before.is_ascii();
        before = character;
        joins || !(is_unseen(character) || character.is_control() && !matches!(character, '\t' | '\n' | '\r'))
    })
}

/// Characters that shape letters in some scripts and join several emoji into one. If they counted as invisible, text in
/// these scripts would be shown as hex. After an ASCII character they have no effect, and do count as invisible.
const NON_JOINER: char = '\u{200c}';
const JOINER: char = '\u{200d}';

/// Returns whether a character has no width or changes the order in which others are displayed. Two texts that differ
/// only in such a character look alike, so readers would not see the text that programs read
/// (<https://www.unicode.org/reports/tr36/#Bidirectional_Text_Spoofing>).
const fn is_unseen(character: char) -> bool {
    matches!(
        character,
        '\u{ad}' // soft hyphen
            | '\u{61c}' // the direction mark of Arabic
            | '\u{180e}' // the vowel separator of Mongolian
            | '\u{200b}'..='\u{200f}' // spaces and joiners of no width, direction marks
            | '\u{202a}'..='\u{202e}' // embeddings and overrides of direction
            | '\u{2060}'..='\u{206f}' // the word joiner, invisible operators, isolates of direction
            | '\u{feff}' // the byte order mark
    )
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::hex;

    fn field(bytes: Option<&[u8]>, left: &mut usize) -> Value {
        json!(super::field(bytes, left))
    }

    #[test]
    fn text_is_cut_between_characters_and_bytes_are_hex() {
        let mut left = 3;
        let euro = field(Some("€€".as_bytes()), &mut left);
        assert_eq!(euro, json!({ "bytes": 6, "text": "€", "cut": true }));
        assert_eq!(left, 0);
        left = 4;
        assert_eq!(field(Some("a€€".as_bytes()), &mut left), json!({ "bytes": 7, "text": "a€", "cut": true }));
        left = 2;
        assert_eq!(field(Some(&[0, 0xff, 1]), &mut left), json!({ "bytes": 3, "hex": "00ff", "cut": true }));
        left = 9;
        assert_eq!(field(Some(b""), &mut left), json!({ "bytes": 0, "text": "", "cut": false }));
        assert_eq!(field(None, &mut left), Value::Null);
        assert_eq!(field(Some(b"\x1b[31m"), &mut left)["hex"], "1b5b33316d");
    }
    #[test]
    fn text_with_invisible_characters_is_hex() {
        let hidden = [
            '\u{ad}', '\u{61c}', '\u{180e}', '\u{200b}', '\u{200c}', '\u{200d}', '\u{200e}', '\u{200f}', '\u{202a}',
            '\u{202b}', '\u{202c}', '\u{202d}', '\u{202e}', '\u{2060}', '\u{2064}', '\u{2066}', '\u{2067}', '\u{2068}',
            '\u{2069}', '\u{feff}',
        ];
        for character in hidden {
            for text in [format!("admin{character}"), format!("{character}admin"), format!("ad{character}min")] {
                let shown = field(Some(text.as_bytes()), &mut 100);
                assert_eq!(
                    shown,
                    json!({ "bytes": text.len(), "hex": hex(text.as_bytes()), "cut": false }),
                    "{text:?}"
                );
            }
        }
        for text in ["a\tb\r\n", "שלום", "مرحبا", "می\u{200c}روم", "👩\u{200d}🚀", "zoë ﬁ e\u{301}"]
        {
            assert_eq!(field(Some(text.as_bytes()), &mut 100)["text"], text);
        }
    }
}
