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
///
/// A limit is a constant of [`native::limits`](crate::native::limits). For a list, any other constant works too.
///
/// A table of `impl Name { first, second }` rows gives the same encoding to structs that are defined elsewhere.
#[macro_export]
macro_rules! structures {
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

    ($(impl $name:ident $(, list $list_max:path)? {$($field:ident),* $(,)?})+) => {$(
        $crate::structures!(@codec $name $(, list $list_max)? {$($field;)*});
    )+};

    ($(
        $(#[$attribute:meta])*
        $name:ident $(= $message:literal)? $(, list $list_max:path)? {$(
            $(#[$field_doc:meta])*
            $field:ident: $type:ty $(, cut $bytes_max:ident)?;
        )*}
    )*) => {$(
        $(#[$attribute])*
        #[allow(missing_docs, reason = "the names of most fields need no comment")]
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {$(
            $(#[$field_doc])*
            pub $field: $type,
        )*}

        $crate::structures!(@codec $name $(, list $list_max)? {$($field $(, cut $bytes_max)?;)*});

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
