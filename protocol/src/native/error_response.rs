//! The response that refuses a request. Owns its layout; never maps an error to a code. Any core.

use super::table::structures;

structures! {
    /// The body of every response with an error in its frame header.
    ErrorResponse = "error response" {
        /// The error, its place and the remedy, for people.
        message: String, cut TEXT_BYTES_MAX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::limits::TEXT_BYTES_MAX;
    use crate::native::testing::check_golden;

    #[test]
    fn an_error_response_has_its_golden_bytes() {
        let error = ErrorResponse { message: "no".into() };
        check_golden(&error, "0200 6e6f", ErrorResponse::encode, ErrorResponse::decode);
    }

    #[test]
    fn a_long_text_is_cut_at_a_character_boundary() {
        let mut out = Vec::new();
        ErrorResponse { message: format!("{}é", "a".repeat(TEXT_BYTES_MAX - 1)) }.encode(&mut out);
        assert_eq!(out.len(), 2 + TEXT_BYTES_MAX - 1);
    }
}
