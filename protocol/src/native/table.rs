//! The two macros that derive a [`Field`](super::Field) from a table: one for structs and one for enums. They serve the
//! native protocol, the messages between nodes and the metadata. Kafka's encoding has its own macro in
//! `kafka/table.rs`.

/// Defines structs together with their encoding, which is their fields in the order of the table.
///
/// The keywords are optional:
///
/// - `Name = "name in errors"` makes the struct a whole message, with `encode` and `decode`.
/// - `Name, list LIMIT` limits the number of such structs in one list. The default is `PARTITIONS_MAX`.
/// - `field: String, cut LIMIT` makes the writer cut a longer text at a character boundary.
/// - `Name: extensible` puts the length of the fields before them, as a `u32`. See below.
///
/// A limit is a constant of [`native::limits`](crate::native::limits). For a list, any other constant works too.
///
/// A table of `impl Name { first, second }` rows gives the same encoding to structs that are defined elsewhere.
///
/// # Extensible structs
///
/// The requests and responses of calls between nodes are extensible, so that they can gain a field without a new
/// feature level. A reader skips whatever follows the last field that it knows. A new field goes at the end and names
/// the value that it has when an older node has left it out: `field: Type = default;`. Fields without a default are
/// required, so a truncated request is an error and never turns into a different request.
///
/// Add a field this way only if it is safe for an older node to ignore it. Stored and replicated state is never
/// extensible, because a node that dropped a field there would silently differ from the others.
#[macro_export]
macro_rules! structures {
    (@codec $name:ident: extensible $(, list $list_max:path)? {$(
        $field:ident $(= $default:expr)? $(, cut $bytes_max:ident)?;
    )*}) => {
        impl $crate::native::Field for $name {
            const BYTES_MIN: usize = size_of::<u32>() $(+ $crate::structures!(@bytes_min $field $(= $default)?))*;
            $($crate::structures!(@list_max $list_max);)?

            fn read(
                reader: &mut $crate::native::Reader<'_>,
                what: &'static str,
            ) -> Result<Self, $crate::native::DecodeError> {
                let mut fields = reader.extensible(what)?;
                Ok(Self {$($field: $crate::structures!(@read fields, $field $(= $default)?),)*})
            }

            fn write(&self, out: &mut Vec<u8>) {
                $crate::native::write_extensible(out, |out| {
                    $($crate::structures!(@write out, self.$field $(, $bytes_max)?);)*
                });
            }
        }
    };
    (@codec $name:ident $(, list $list_max:path)? {$($field:ident $(, cut $bytes_max:ident)?;)*}) => {
        impl $crate::native::Field for $name {
            const BYTES_MIN: usize = 0 $(+ $crate::structures!(@bytes_min $field))*;
            $($crate::structures!(@list_max $list_max);)?

            fn read(
                reader: &mut $crate::native::Reader<'_>,
                _: &'static str,
            ) -> Result<Self, $crate::native::DecodeError> {
                Ok(Self {$($field: reader.read(stringify!($field))?,)*})
            }

            fn write(&self, out: &mut Vec<u8>) {
                $($crate::structures!(@write out, self.$field $(, $bytes_max)?);)*
            }
        }
    };
    (@bytes_min $field:ident) => { $crate::native::bytes_min_of(|value: &Self| &value.$field) };
    (@bytes_min $field:ident = $default:expr) => { 0 };
    (@read $fields:ident, $field:ident) => { $fields.read(stringify!($field))? };
    (@read $fields:ident, $field:ident = $default:expr) => { $fields.read_or(stringify!($field), $default)? };
    (@list_max $list_max:path) => {
        const LIST_MAX: usize = {
            #[allow(unused_imports, reason = "the limit may be defined elsewhere")]
            use $crate::native::limits::*;
            $list_max
        };
    };
    (@write $out:ident, $value:expr) => { $crate::native::Field::write(&$value, $out) };
    (@write $out:ident, $text:expr, $bytes_max:ident) => {
        $crate::native::write_text(&$text[..$text.floor_char_boundary($crate::native::limits::$bytes_max)], $out)
    };

    ($(impl $name:ident $(: $layout:ident)? $(, list $list_max:path)? {$(
        $field:ident $(= $default:expr)?
    ),* $(,)?})+) => {$(
        $crate::structures!(@codec $name $(: $layout)? $(, list $list_max)? {$($field $(= $default)?;)*});
    )+};

    ($(
        $(#[$attribute:meta])*
        $name:ident $(: $layout:ident)? $(= $message:literal)? $(, list $list_max:path)? {$(
            $(#[$field_doc:meta])*
            $field:ident: $type:ty $(= $default:expr)? $(, cut $bytes_max:ident)?;
        )*}
    )*) => {$(
        $(#[$attribute])*
        #[allow(missing_docs, reason = "the names of most fields need no comment")]
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {$(
            $(#[$field_doc])*
            pub $field: $type,
        )*}

        $crate::structures!(@codec $name $(: $layout)? $(, list $list_max)? {$(
            $field $(= $default)? $(, cut $bytes_max)?;
        )*});

        $(impl $name {
            /// Appends the body to `out`. Panics when a text or list exceeds its limit.
            pub fn encode(&self, out: &mut Vec<u8>) {
                $crate::native::Field::write(self, out);
            }

            /// Reads a body.
            ///
            /// # Errors
            /// The peer sent a malformed body.
            pub fn decode(bytes: &[u8]) -> Result<Self, $crate::native::DecodeError> {
                let mut reader = $crate::native::Reader::new($message, bytes);
                let message = reader.read($message)?;
                reader.finish()?;
                Ok(message)
            }
        })?
    )*};
}

/// Defines enums together with their encoding, which is one byte for the variant and then the variant's fields.
///
/// A row is `1: Variant;` or `2: Variant(name: Type);`, where the name appears in errors.
///
/// A table of `impl Name { .. }` blocks gives the same encoding to enums that are defined elsewhere. Its rows are
/// `1: Variant;`, `2: Variant(first, second);` or `3: Variant { first, second };`. As in [`structures!`],
/// `impl Name, list LIMIT` limits the length of a list.
#[macro_export]
macro_rules! choices {
    ($(impl $name:ident $(, list $list_max:path)? {$(
        $number:tt: $variant:ident $(($($value:ident),*))? $({$($field:ident),*})?;
    )*})+) => {$(
        impl $crate::native::Field for $name {
            const BYTES_MIN: usize = 1;
            $($crate::structures!(@list_max $list_max);)?

            fn read(
                reader: &mut $crate::native::Reader<'_>,
                what: &'static str,
            ) -> Result<Self, $crate::native::DecodeError> {
                let start = *reader;
                match reader.read::<u8>(what)? {
                    $($number => Ok(Self::$variant
                        $(($(reader.read(stringify!($value))?),*))?
                        $({$($field: reader.read(stringify!($field))?),*})?
                    ),)*
                    got => Err(start.unknown(what, concat!("a kind of ", stringify!($name)), got)),
                }
            }

            fn write(&self, out: &mut Vec<u8>) {
                match self {$(Self::$variant $(($($value),*))? $({$($field),*})? => {
                    out.push($number);
                    $($($crate::native::Field::write($value, out);)*)?
                    $($($crate::native::Field::write($field, out);)*)?
                })*}
            }
        }
    )+};

    ($(
        $(#[$attribute:meta])*
        $name:ident {$($(#[$doc:meta])* $number:literal: $variant:ident $(($value:ident: $type:ty))?;)*}
    )*) => {$(
        $(#[$attribute])*
        #[allow(missing_docs, reason = "the names of most variants need no comment")]
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum $name {$($(#[$doc])* $variant $(($type))?,)*}

        $crate::choices!(impl $name {$($number: $variant $(($value))?;)*});
    )*};
}

pub(crate) use {choices, structures};

#[cfg(test)]
#[expect(unreachable_pub, reason = "the macro defines public structs")]
mod tests {
    use crate::native::testing::{check_golden_field, decode, encode};
    use crate::native::{DecodeProblem, Field};

    structures! {
        /// A report as its first version defined it.
        OldReport: extensible {
            rows: Vec<OldRow>;
            total: u16;
        }

        OldRow: extensible {
            id: u16;
        }

        /// The same report after both structs have gained fields.
        NewReport: extensible {
            rows: Vec<NewRow>;
            total: u16;
            note: String = String::new(), cut TEXT_BYTES_MAX;
        }

        NewRow: extensible {
            id: u16;
            weight: u32 = 100;
            limit: Option<u8> = None;
        }
    }

    fn old_report() -> OldReport {
        OldReport { rows: vec![OldRow { id: 1 }, OldRow { id: 2 }], total: 3 }
    }

    fn new_report(weight: u32, limit: Option<u8>, note: &str) -> NewReport {
        let rows = vec![NewRow { id: 1, weight, limit }, NewRow { id: 2, weight, limit }];
        NewReport { rows, total: 3, note: note.to_owned() }
    }

    #[test]
    fn an_extensible_struct_begins_with_the_length_of_its_fields() {
        check_golden_field(&old_report(), "12000000 02000000 02000000 0100 02000000 0200 0300");
        check_golden_field(&NewRow { id: 1, weight: 7, limit: Some(8) }, "08000000 0100 07000000 01 08");
    }

    #[test]
    fn an_older_reader_skips_new_fields_also_inside_a_list() {
        assert_eq!(decode(&encode(&new_report(7, Some(8), "new"))), Ok(old_report()));
    }

    #[test]
    fn a_newer_reader_gives_missing_fields_their_defaults() {
        assert_eq!(decode(&encode(&old_report())), Ok(new_report(100, None, "")));
        assert_eq!(decode(&[6, 0, 0, 0, 1, 0, 7, 0, 0, 0]), Ok(NewRow { id: 1, weight: 7, limit: None }));
        assert_eq!(NewRow::BYTES_MIN, OldRow::BYTES_MIN, "otherwise a list of old rows would seem truncated");
    }

    #[test]
    fn a_missing_required_field_or_a_partial_field_is_an_error() {
        // The bytes after the struct would complete each field if the reader went past the length.
        for (length, field, at) in [(0, "id", 4), (1, "id", 4), (3, "weight", 6), (7, "limit", 11)] {
            let error = decode::<NewRow>(&[length, 0, 0, 0, 1, 0, 7, 0, 0, 0, 1, 8]).unwrap_err();
            assert_eq!((error.what, error.at), (field, at));
            assert!(matches!(error.problem, DecodeProblem::Truncated { .. }), "{error}");
        }
    }
}
