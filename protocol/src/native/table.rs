//! The macro that turns a table of fields into a structure with a decoder and an encoder, as `kafka/table.rs` does for
//! Kafka's messages. Owns the meaning of a table's keywords. Any core.
//!
//! The fields have the order of the wire. The keywords are optional:
//!
//! - `Name = "name in errors"`: the structure is a whole message, with `encode` and `decode`.
//! - `Name, list LIMIT`: the largest number of such elements in one list. Without it: `PARTITIONS_MAX`.
//! - `field: String, cut LIMIT`: the writer cuts a longer text at a character boundary.

/// Defines structures from tables. The module's documentation explains the syntax.
macro_rules! structures {
    ($(
        $(#[$attribute:meta])*
        $name:ident $(= $message:literal)? $(, list $list_max:ident)? {$(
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

        impl $crate::native::field::Field for $name {
            const BYTES_MIN: usize = 0 $(+ <$type as $crate::native::field::Field>::BYTES_MIN)*;
            $(const LIST_MAX: usize = $crate::native::limits::$list_max;)?

            fn read(
                reader: &mut $crate::native::reader::Reader<'_>,
                _: &'static str,
            ) -> Result<Self, $crate::kafka::DecodeError> {
                Ok(Self {$($field: reader.read(stringify!($field))?,)*})
            }

            fn write(&self, out: &mut Vec<u8>) {$(
                let value = &self.$field;
                $(let value = &value[..value.floor_char_boundary($crate::native::limits::$bytes_max)].to_owned();)?
                value.write(out);
            )*}
        }

        $(impl $name {
            /// Appends the body to `out`. Panics when a text or list exceeds its limit.
            pub fn encode(&self, out: &mut Vec<u8>) {
                $crate::native::field::Field::write(self, out);
            }

            /// Reads a body.
            ///
            /// # Errors
            /// The peer sent a malformed body.
            pub fn decode(bytes: &[u8]) -> Result<Self, $crate::kafka::DecodeError> {
                let mut reader = $crate::native::reader::Reader::new($message, bytes);
                let message = reader.read($message)?;
                reader.finish()?;
                Ok(message)
            }
        })?
    )*};
}

pub(crate) use structures;
