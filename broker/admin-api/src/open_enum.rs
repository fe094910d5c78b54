//! A macro for enums that accept values from a newer version of ouzel.
//!
//! A tool often talks to a cluster that is newer than itself. With a derived `Deserialize`, one new state would make
//! the whole response unreadable, and `#[serde(other)]` would lose the name that the tool needs to print.

/// Defines enums that are strings in JSON. Each gets an extra variant, `Unrecognized`, which keeps any other string.
///
/// It also defines `check_every_enum` for the tests, so that a new enum is covered automatically.
macro_rules! open_enums {
    ($(
        $(#[doc = $doc:literal])+
        pub enum $name:ident {
            $($(#[$attribute:meta])* $variant:ident = $text:literal,)+
        }
    )+) => {
        $(
            $(#[doc = $doc])+
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub enum $name {
                $($(#[$attribute])* $variant,)+
                /// A value that this version does not know. Never treat it as healthy or finished.
                Unrecognized(String),
            }

            impl $name {
                /// Returns the value as it appears in JSON.
                pub fn as_str(&self) -> &str {
                    match self {
                        $(Self::$variant => $text,)+
                        Self::Unrecognized(text) => text,
                    }
                }
            }

            impl From<&str> for $name {
                fn from(text: &str) -> Self {
                    match text {
                        $($text => Self::$variant,)+
                        _ => Self::Unrecognized(text.to_owned()),
                    }
                }
            }

            /// The default is an empty, unrecognized value, so that a state that was never set does not look healthy.
            impl Default for $name {
                fn default() -> Self {
                    Self::Unrecognized(String::new())
                }
            }

            impl std::fmt::Display for $name {
                fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    formatter.pad(self.as_str())
                }
            }

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    serializer.serialize_str(self.as_str())
                }
            }

            impl<'de> serde::Deserialize<'de> for $name {
                fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let text = <String as serde::Deserialize>::deserialize(deserializer)?;
                    Ok(Self::from(text.as_str()))
                }
            }

            impl schemars::JsonSchema for $name {
                fn schema_name() -> std::borrow::Cow<'static, str> {
                    stringify!($name).into()
                }

                fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                    $crate::open_enum::schema(concat!($($doc),+), &[$($text),+])
                }
            }
        )+

        #[cfg(test)]
        fn check_every_enum() {
            $(tests::check_enum(&[$(($name::$variant, $text)),+], $name::Unrecognized);)+
        }
    };
}

pub(crate) use open_enums;

/// Returns the schema of an open enum. It lists the known values under `examples`, because a client that is generated
/// from a schema with `enum` would reject new ones.
pub(crate) fn schema(description: &str, known_values: &[&str]) -> schemars::Schema {
    let description = description.trim();
    schemars::json_schema!({ "type": "string", "description": description, "examples": known_values })
}
