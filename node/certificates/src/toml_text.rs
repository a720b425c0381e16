//! Values in TOML, for the configurations that are written together with certificates.

use std::fmt::Display;

/// Addresses as a TOML list.
pub fn address_list(addresses: &[impl Display]) -> String {
    let quoted: Vec<_> = addresses.iter().map(|address| format!("\"{address}\"")).collect();
    format!("[{}]", quoted.join(", "))
}

/// A text as a TOML value, in quotes.
pub fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}
