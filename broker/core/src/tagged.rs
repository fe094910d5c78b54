//! The encodings of the metadata's structures and enums.

/// Encodes structures as their fields in this order.
macro_rules! fields {
    ($($name:ident: $($field:ident),*;)*) => {$(
        impl Field for $name {
            const BYTES_MIN: usize = 4;

            fn read(reader: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
                Ok(Self { $($field: reader.read(stringify!($field))?),* })
            }

            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }
        }
    )*};
}

/// Encodes enums as one byte for the variant, and then its fields in this order.
macro_rules! variants {
    ($($name:ident {$($number:literal $kind:ident $(: $($field:ident),*)?;)*})*) => {$(
        impl Field for $name {
            const BYTES_MIN: usize = 1;

            fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                match reader.read::<u8>(what)? {
                    $($number => Ok(Self::$kind $({ $($field: reader.read(stringify!($field))?),* })?),)*
                    got => Err(reader.unknown(what, concat!("a kind of ", stringify!($name)), got)),
                }
            }

            fn write(&self, out: &mut Vec<u8>) {
                match self {$(Self::$kind $({ $($field),* })? => {
                    out.push($number);
                    $($($field.write(out);)*)?
                })*}
            }
        }
    )*};
}

pub(crate) use {fields, variants};
