//! The macro that gives settings their chained setters.

/// Defines a method for each listed field, which takes the settings and returns them with the new value.
macro_rules! setters {
    ($settings:ident { $($(#[$attribute:meta])* $field:ident: $value:ty,)* }) => {
        impl $settings {$(
            #[doc = concat!("Sets [`", stringify!($field), "`](#structfield.", stringify!($field), ").")]
            #[must_use]
            $(#[$attribute])*
            pub fn $field(mut self, $field: $value) -> Self {
                self.$field = $field.into();
                self
            }
        )*}
    };
}

pub(crate) use setters;
