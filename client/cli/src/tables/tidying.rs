//! `quoit tables tidy`.

use quoit_client::Client;
use quoit_client::objects::Chore;
use serde_json::Value;

use crate::failure::CommandError;
use crate::output::Output;

pub(super) async fn tidy(client: &Client, name: &str, output: Output) -> Result<(), CommandError> {
    let counts = super::find(client, name).await?.tidy().await?;
    let chores = Chore::ALL.map(|(chore, name)| (name, counts.get(chore)));
    let done = chores
        .iter()
        .filter(|(_, count)| *count > 0)
        .map(|(name, count)| format!("; {}: {count}", name.replace('_', " ")));
    output.tell(&Value::from_iter(chores), &format!("{name} is tidy{}", String::from_iter(done)))
}
