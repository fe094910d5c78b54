//! Formats a record as JSON, TSV or text. Format strings and the flags for plain output become the same pieces. Pure.

use std::io::Write;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use ouzel_client::ConsumedRecord;

use super::args::{ConsumeArgs, Field};
use super::schemas::{Decoded, text_of};
use crate::escapes::unescape;
use crate::record_json::{as_json, to_hex};
use crate::units::rfc_3339;

/// The form in which records are printed.
pub(super) struct Format {
    pieces: Vec<Piece>,
    null_key: String,
    null_value: String,
    has_kafka_headers: bool,
}

enum Piece {
    Text(Bytes),
    Field(Field),
    Json,
    Tsv,
}

impl Format {
    pub(super) fn new(args: &ConsumeArgs, json: bool, is_terminal: bool) -> Result<Format> {
        let end = Piece::Text(args.record_separator.clone().unwrap_or("\n".into()));
        let pieces = match if json { "json" } else { &args.format } {
            "json" => vec![Piece::Json, end],
            "tsv" => vec![Piece::Tsv, end],
            "value" | "key-value" => plain(args, end),
            text if !text.contains('%') => {
                bail!(r"--format `{text}` has no field; use value, key-value, json, tsv or a format like '%k %v\n'")
            }
            _ if !args.print.is_empty() || args.key_separator.is_some() || args.record_separator.is_some() => {
                bail!("a format string has its own fields and separators; leave out --print, -K and -D")
            }
            text => parse(text).context("invalid --format")?,
        };
        let tombstone = if is_terminal || !args.print.is_empty() { "(tombstone)" } else { "" };
        let null = |default: &str| args.null.as_deref().unwrap_or(default).to_owned();
        Ok(Format {
            pieces,
            null_key: null(""),
            null_value: null(tombstone),
            has_kafka_headers: args.has_kafka_headers,
        })
    }

    /// Appends a record to `line`.
    pub(super) fn append(&self, record: &ConsumedRecord, decoded: &Decoded, line: &mut Vec<u8>) -> Result<()> {
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => line.extend_from_slice(text),
                Piece::Field(field) => self.append_field(*field, record, decoded, line)?,
                Piece::Json => {
                    let mut object = as_json(record);
                    decoded.add_to(&mut object.fields);
                    serde_json::to_writer(&mut *line, &object)?;
                }
                Piece::Tsv => {
                    let ConsumedRecord { topic, partition, offset, timestamp, .. } = record;
                    write!(line, "{topic}\t{partition}\t{offset}\t{timestamp}")?;
                    append_column(text_of(decoded.key.as_ref()).or(record.key.as_deref()), line);
                    append_column(text_of(decoded.value.as_ref()).or(record.value.as_deref()), line);
                }
            }
        }
        Ok(())
    }

    fn append_field(
        &self,
        field: Field,
        record: &ConsumedRecord,
        decoded: &Decoded,
        line: &mut Vec<u8>,
    ) -> std::io::Result<()> {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(-1, |bytes| bytes.len() as i64);
        match field {
            Field::Topic => write!(line, "{}", record.topic),
            Field::Partition => write!(line, "{}", record.partition),
            Field::Offset => write!(line, "{}", record.offset),
            Field::Timestamp => write!(line, "{}", rfc_3339(record.timestamp)),
            Field::Milliseconds => write!(line, "{}", record.timestamp),
            Field::Key => {
                let key = text_of(decoded.key.as_ref()).or(record.key.as_deref());
                line.write_all(key.unwrap_or(self.null_key.as_bytes()))
            }
            Field::Value => {
                let value = text_of(decoded.value.as_ref()).or(record.value.as_deref());
                line.write_all(value.unwrap_or(self.null_value.as_bytes()))
            }
            Field::KeyBytes => write!(line, "{}", length(&record.key)),
            Field::ValueBytes => write!(line, "{}", length(&record.value)),
            Field::Headers if self.has_kafka_headers && record.headers.is_empty() => line.write_all(b"NO_HEADERS"),
            Field::Headers => {
                let headers = record.headers.iter().map(|header| match &header.value {
                    value if self.has_kafka_headers => {
                        [&header.key[..], b":", value.as_deref().unwrap_or(self.null_value.as_bytes())].concat()
                    }
                    Some(value) => [&header.key[..], b"=", value].concat(),
                    None => header.key.to_vec(),
                });
                line.write_all(&headers.collect::<Vec<_>>().join(&b','))
            }
        }
    }
}

/// Appends a column in the text format of PostgreSQL's `COPY`. Bytes that a text column would reject become `\x` and
/// hexadecimal digits, and so does text that starts with `\x`, which could otherwise be mistaken for them.
fn append_column(bytes: Option<&[u8]>, line: &mut Vec<u8>) {
    line.push(b'\t');
    let Some(mut rest) = bytes else { return line.extend_from_slice(br"\N") };
    if str::from_utf8(rest).is_err() || rest.contains(&0) || rest.starts_with(br"\x") {
        line.extend_from_slice(br"\\x");
        return line.extend_from_slice(to_hex(rest).as_bytes());
    }

    while let Some(at) = rest.iter().position(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | b'\\')) {
        line.extend_from_slice(&rest[..at]);
        line.extend_from_slice(match rest[at] {
            b'\t' => br"\t",
            b'\n' => br"\n",
            b'\r' => br"\r",
            _ => br"\\",
        });
        rest = &rest[at + 1..];
    }
    line.extend_from_slice(rest);
}

/// Returns the fields of `--print` and the value, with their separators.
fn plain(args: &ConsumeArgs, end: Piece) -> Vec<Piece> {
    let mut fields = args.print.clone();
    let has_key = args.format == "key-value" || (args.key_separator.is_some() && fields.is_empty());
    let implied = has_key.then_some(Field::Key).into_iter().chain([Field::Value]);
    fields.extend(implied.filter(|field| !args.print.contains(field)));
    let between = args.key_separator.clone().unwrap_or("\t".into());
    let pieces = fields.into_iter().flat_map(|field| [Piece::Text(between.clone()), Piece::Field(field)]);
    pieces.skip(1).chain([end]).collect()
}

/// Parses a format string.
fn parse(mut text: &str) -> Result<Vec<Piece>> {
    let literal = |text| unescape(text).map(Piece::Text).map_err(anyhow::Error::msg);
    let mut pieces = Vec::new();
    while let Some((before, rest)) = text.split_once('%') {
        let (letter, after) = rest.split_at(rest.ceil_char_boundary(1));
        let piece = match letter {
            "t" => Piece::Field(Field::Topic),
            "p" => Piece::Field(Field::Partition),
            "o" => Piece::Field(Field::Offset),
            "k" => Piece::Field(Field::Key),
            // kcat names the value `s`.
            "v" | "s" => Piece::Field(Field::Value),
            "V" | "S" => Piece::Field(Field::ValueBytes),
            "K" => Piece::Field(Field::KeyBytes),
            "h" => Piece::Field(Field::Headers),
            "d" => Piece::Field(Field::Timestamp),
            "T" => Piece::Field(Field::Milliseconds),
            "%" => Piece::Text("%".into()),
            _ => bail!("`%{letter}` is not a field; use %t %p %o %k %v %h %d %T %K %V, or %% for a percent sign"),
        };
        pieces.extend([literal(before)?, piece]);
        text = after;
    }
    pieces.push(literal(text)?);
    Ok(pieces)
}
