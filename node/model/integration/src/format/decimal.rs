//! Other spellings of a decimal number. Only the point moves, so no digit is lost as it would be in a float.

use std::borrow::Cow;

/// `1.5E3` as `1500`. `None`: it is not a number without a sign, or its exponent is too large for a time or an integer.
pub(super) fn without_exponent(text: &str) -> Option<Cow<'_, str>> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unzip();
    let mantissa = mantissa.unwrap_or(text);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.is_empty() || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let Some(exponent) = exponent else { return Some(text.into()) };
    let point = whole.len().checked_add_signed(exponent.parse::<i8>().ok()?.into())?;
    let mut digits = [whole, fraction].concat();
    digits.push_str(&"0".repeat(point.saturating_sub(digits.len())));
    let (whole, fraction) = digits.split_at(point);
    let separator = if fraction.is_empty() { "" } else { "." };
    Some(format!("{:0>1}{separator}{fraction}", whole.trim_start_matches('0')).into())
}

/// `21.0` and `2.1e1` as `21`. Any text that is not a whole number stays as it is.
pub(crate) fn as_integer(text: &str) -> Cow<'_, str> {
    if !text.contains(['.', 'e', 'E']) {
        return text.into();
    }
    let (sign, magnitude) = text.split_at(usize::from(text.starts_with('-')));
    let Some(plain) = without_exponent(magnitude) else { return text.into() };
    let (whole, fraction) = plain.split_once('.').unwrap_or((&plain, ""));
    if fraction.bytes().all(|digit| digit == b'0') { format!("{sign}{whole}").into() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_number_becomes_an_integer() {
        assert_eq!(["21", "21.00", "2.1e1", "0.21E+2", "210e-1"].map(as_integer), ["21"; 5]);
        assert_eq!(as_integer("-1e3"), "-1000");
        for text in ["21.5", "1e-1", "1e999", "true", "e", ""] {
            assert_eq!(as_integer(text), text);
        }
    }
}
