//! Reads a number of bytes as people write it.

/// The prefixes of units, in ascending order.
const PREFIXES: [&str; 6] = ["", "k", "m", "g", "t", "p"];
/// Maximum number of digits. With more, the product with the unit could overflow.
const DIGITS_MAX: usize = 20;

/// Reads a size such as `512`, `20G`, `1.5 TiB` or `4TB`. As in `truncate` and `dd`, `G` and `GiB` are powers of 1,024, and `GB` is one
/// of 1,000. (The usual libraries take `G` for the latter, which would surprise users of `qemu-img`.)
///
/// # Errors
/// A text for people, which says how to write a size.
pub fn parse_size(text: &str) -> Result<u64, String> {
    match bytes_of(&text.trim().to_ascii_lowercase()).map(u64::try_from) {
        Some(Ok(0)) => Err("a size must be at least 1 byte".to_owned()),
        Some(Ok(bytes)) => Ok(bytes),
        Some(Err(_)) => Err("a size must be below 16,384 PiB".to_owned()),
        None => {
            Err("write a size as a number and a unit, such as 512M, 20G, 1.5TiB or 4TB".to_owned())
        }
    }
}

fn bytes_of(text: &str) -> Option<u128> {
    let (number, unit) = text
        .split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    let factor = PREFIXES.iter().zip(0..).find_map(|(prefix, power)| {
        match unit.trim_start().strip_prefix(prefix)? {
            "" => Some(1_024_u128.pow(power)),
            "i" | "ib" if power > 0 => Some(1_024_u128.pow(power)),
            "b" => Some(1_000_u128.pow(power)),
            _ => None,
        }
    })?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    // Without a unit, "1.000" may mean a thousand.
    if whole.len() + fraction.len() > DIGITS_MAX || (factor == 1 && !fraction.is_empty()) {
        return None;
    }
    Some(
        format!("{whole}{fraction}").parse::<u128>().ok()? * factor
            / 10_u128.pow(fraction.len() as u32),
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn units_are_those_of_truncate_in_any_case() {
        for (text, bytes) in [
            ("512", 512),
            ("20G", 20 << 30),
            (" 1.5 tib", 3 << 39),
            ("2Mi", 2 << 20),
            ("4TB", 4_000_000_000_000),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in
            ["", "G", "0", "-1G", "1,5G", "1.000", "1.2.3G", "20 gigs", "1e9", "16384P", "5ib"]
        {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn each_number_is_read_exactly_and_no_text_panics(bytes in 1_u64.., text in "[0-9.]{0,45} ?[kpPé]?i?b?") {
            prop_assert_eq!(parse_size(&bytes.to_string()), Ok(bytes));
            prop_assert_ne!(parse_size(&text), Ok(0));
        }
    }
}
