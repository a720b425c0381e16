//! `quoit tables tidy`.

use quoit_client::Client;
use quoit_client::objects::Chore;
use serde_json::{Map, Value};

use crate::failure::CommandError;
use crate::output::{Output, note};

pub(super) async fn tidy(client: &Client, name: &str, output: Output) -> Result<(), CommandError> {
    let counts = super::find(client, name).await?.tidy().await?;
    let chores = Chore::ALL.map(|(chore, name)| (name, counts.get(chore)));
    if output.is_json() {
        return output.json(&Value::from(Map::from_iter(
            chores.map(|(name, count)| (name.to_owned(), count.into())),
        )));
    }
    let done = chores
        .iter()
        .filter(|(_, count)| *count > 0)
        .map(|(name, count)| format!("; {}: {count}", name.replace('_', " ")));
    note(&format!("{name} is tidy{}", String::from_iter(done)));
    Ok(())
}
