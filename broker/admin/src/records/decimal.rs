//! Compares numbers by their decimal digits, so that 64-bit ids and amounts of money are never rounded.

use std::cmp::Ordering;

/// A number of any size, whose value is `sign × 0.DIGITS × 10^exponent`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal<'a> {
    /// -1, 0 or 1.
    sign: i8,
    /// The digits without leading and trailing zeros. They may still have a decimal point between them.
    digits: &'a str,
    exponent: i64,
}

impl<'a> Decimal<'a> {
    /// Parses a number as JSON writes it, but also accepts a plus sign, leading zeros, `.5` and `5.`.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (sign, unsigned) = split_sign(text);
        let end = unsigned.bytes().position(|byte| !matches!(byte, b'0'..=b'9' | b'.'));
        let (mantissa, rest) = unsigned.split_at_checked(end.unwrap_or(unsigned.len()))?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
            return None;
        }
        let power = if rest.is_empty() { 0 } else { parse_exponent(rest.strip_prefix(['e', 'E'])?)? };

        let digits = mantissa.trim_matches(['0', '.']);
        if digits.is_empty() {
            return Some(Self { sign: 0, digits, exponent: 0 });
        }
        let places = match whole.trim_start_matches('0').len() {
            0 => -i64::try_from(fraction.len() - fraction.trim_start_matches('0').len()).ok()?,
            count => i64::try_from(count).ok()?,
        };
        Some(Self { sign, digits, exponent: power.saturating_add(places) })
    }

    pub(super) fn compare(self, other: Decimal<'_>) -> Ordering {
        let magnitude = self.exponent.cmp(&other.exponent).then_with(|| self.digits().cmp(other.digits()));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }

    fn digits(self) -> impl Iterator<Item = u8> {
        self.digits.bytes().filter(u8::is_ascii_digit)
    }
}

fn split_sign(text: &str) -> (i8, &str) {
    match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

fn parse_exponent(text: &str) -> Option<i64> {
    let (sign, digits) = split_sign(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(i64::from(sign) * digits.parse().unwrap_or(i64::MAX))
}
