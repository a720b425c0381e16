//! Properties that the decoders of this package have for any input. The fuzz targets call them; the product does not.

use quoit_ring::backup::Destination;

use crate::key::Protection;
use crate::part::Part;
use crate::settings::secrets::{parse_credentials, parse_key};
use crate::{Endpoint, name_of, parse_name, rules, sealing};

/// The bytes as an object, a manifest, a file with a key or with credentials, a name, a destination and an endpoint.
pub fn backups(bytes: &[u8]) {
    for protection in [Protection::Plain, Protection::Key([1; 32])] {
        let opened = sealing::open(&protection, "a", bytes);
        assert!(opened.ok().is_none_or(|content| content.len() < bytes.len()));
        let again = sealing::open(&protection, "a", &sealing::seal(&protection, "a", bytes));
        assert!(again.is_ok_and(|content| content == bytes), "opening reverses sealing");
    }
    if let Some(part) = Part::decode(bytes) {
        assert_eq!(Part::decode(&part.encode()).as_ref(), Some(&part));
        assert!(part.objects().all(|(object, _)| !object.contains('/')));
        rules::choose(&[part]);
    }
    let _ = (parse_key(bytes), parse_credentials(bytes));
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(time) = parse_name(text) {
        assert_eq!(parse_name(&name_of(time)), Ok(time));
    }
    if let Ok(destination) = text.parse::<Destination>() {
        assert_eq!(destination.to_string().parse(), Ok(destination));
    }
    if let Ok(endpoint) = text.parse::<Endpoint>() {
        assert_eq!(endpoint.to_string().parse(), Ok(endpoint));
    }
}
