//! The tables into which a restore or an import writes, from the user's choice to the exchange of their names.
//!
//! | the name belongs to | no choice | `--replace` | `--merge` |
//! |---|---|---|---|
//! | no table | a staged table | a staged table | a new table |
//! | a blank table | a staged table like the blank one | a staged table | that table |
//! | a table with data | refused | a staged table | that table |
//!
//! A staged table has a [name of its own](super::staging) until all tables are whole. Then one change of the cluster record gives
//! them their real names. So without `--merge`, users see all of the copy or nothing of it.

use quoit_admin::stored_name;
use quoit_client::{Client, Renaming, Table, TableError, TableId, TableOptions};

use super::choice::Choice;
use super::{creation, staging};
use crate::command;
use crate::definitions::Definitions;
use crate::failure::CommandError;
use crate::output::note;
use crate::tables::names::check_protection;

/// The beginning of the only error after which staged tables may have got their names.
const UNKNOWN_EXCHANGE: &str = "either all tables have their new data, or none has";

/// A table that is to be copied.
#[derive(Debug, Clone)]
pub struct Original {
    /// The name of the copy, as users write it.
    pub name: String,
    /// The kind, the options and the quota that a new table gets.
    pub table: quoit_ring::Table,
    /// The feed, the indexes and the recovery.
    pub definitions: Definitions,
    /// The table that has the name, from [`Original::find`].
    pub present: Option<Table>,
}

/// The tables of one restore or import.
#[derive(Debug)]
pub struct Destinations {
    client: Client,
    choice: Choice,
    opened: Vec<Destination>,
    /// The names of the staged tables, also of one whose creation has an unknown outcome.
    staged: Vec<String>,
}

/// A table that is being filled.
#[derive(Debug)]
pub struct Destination {
    /// The table to write to.
    pub table: Table,
    /// The table after which it was created; `None` if it has existed before, and may have data.
    pub model: Option<quoit_ring::Table>,
    original: Original,
    /// What the table gets, as far as it lacks it.
    definitions: Definitions,
}

impl Original {
    /// The table that has this name now.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn find(client: &Client, name: &str) -> Result<Option<Table>, CommandError> {
        match client.table(&stored_name(name)).await {
            Ok(table) => Ok(Some(table)),
            Err(TableError::Unknown { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl Destinations {
    /// Checks that the user has chosen and confirmed what happens to each table with data. Then drops what stopped restores
    /// have left behind for these names.
    ///
    /// # Errors
    /// A choice or the consent is missing, a table cannot be replaced, or the cluster does not answer.
    pub async fn begin(
        client: &Client,
        choice: Choice,
        originals: &[Original],
    ) -> Result<Self, CommandError> {
        let mut with_data = Vec::new();
        for present in originals.iter().filter_map(|it| it.present.as_ref()) {
            if !choice.merges() {
                check_protection(present.definition())
                    .map_err(|it| it.advised("or use --merge"))?;
            }
            let is_at_stake =
                if choice.merges() { has_keys(present).await? } else { !is_blank(present).await? };
            if is_at_stake {
                with_data.push(present.definition());
            }
        }
        choice.confirm(client, &with_data)?;
        let names = Vec::from_iter(originals.iter().map(|it| it.name.as_str()));
        staging::drop_leftovers(client, &names).await?;
        Ok(Self { choice, ..Self::direct(client) })
    }

    /// For an ordinary import, which adds keys to a table as any other writer does.
    pub(crate) fn direct(client: &Client) -> Self {
        Self {
            client: client.clone(),
            choice: Choice::merging(),
            opened: Vec::new(),
            staged: Vec::new(),
        }
    }

    /// Creates the table for an original that [`Destinations::begin`] has checked, unless its keys are merged into an existing one.
    ///
    /// # Errors
    /// The table cannot be created. Call [`Destinations::abandon`].
    pub async fn open(&mut self, original: Original) -> Result<&Destination, CommandError> {
        let definitions = self.definitions(&original);
        let (table, model) = match &original.present {
            Some(present) if self.choice.merges() => (present.clone(), None),
            _ => {
                let model = self.model(&original);
                (self.create(&original, &model, &definitions).await?, Some(model))
            }
        };
        self.opened.push(Destination { table, model, original, definitions });
        Ok(self.opened.last().expect("it was just added"))
    }

    /// A staged table keeps the feed, the indexes and the recovery of the present one too, because programs may rely on them.
    fn definitions(&self, original: &Original) -> Definitions {
        let copied = original.definitions.clone();
        match original.present.as_ref().map(|it| Definitions::of(it.definition())) {
            Some(present) if self.choice.replaces() => copied.or(present),
            Some(present) if !self.choice.merges() => present.or(copied),
            Some(_) | None => copied,
        }
    }

    /// Whether the tables get their names only when all are whole.
    pub fn are_staged(&self) -> bool {
        !self.choice.merges()
    }

    fn model(&self, original: &Original) -> quoit_ring::Table {
        let Some(present) = original.present.as_ref().map(Table::definition) else {
            return original.table.clone();
        };
        if !self.choice.replaces() {
            // The user has created the blank table with the options that the copy is to have.
            return present.clone();
        }
        // The number of replicas and the quota are the operator's decisions about this cluster, and no state of the data.
        let mut model = original.table.clone();
        model.options = TableOptions { replication: present.replicas_max(), ..model.options };
        model.datacenters.clone_from(&present.datacenters);
        model.replica_choice = present.replica_choice;
        model.quota = present.own_quota();
        model
    }

    async fn create(
        &mut self,
        original: &Original,
        model: &quoit_ring::Table,
        definitions: &Definitions,
    ) -> Result<Table, CommandError> {
        let (client, name) = (&self.client, &original.name);
        if self.choice.merges() {
            return creation::create(client, name, name, model, definitions).await;
        }
        let staged = staging::new_name(client, name);
        self.staged.push(staged.clone());
        let created = creation::create(client, &staged, name, model, definitions).await;
        created.map_err(|error| match error {
            CommandError::Forbidden(_) => error.advised(&format!(
                "the table has that name until it is whole: use a role for the prefix {name}*, or write directly with --merge"
            )),
            error => error,
        })
    }

    /// Gives the filled tables their feeds and indexes, and waits until these are active. The tables in `incomplete` get none, because
    /// a further index could refuse their missing values when the command is repeated.
    ///
    /// # Errors
    /// The nodes have refused a definition, or could not be reached. Call [`Destinations::abandon`].
    pub async fn complete(&self, incomplete: &[TableId]) -> Result<(), CommandError> {
        let mut tracked = Vec::new();
        for Destination { table, original, definitions, .. } in &self.opened {
            if !definitions.is_empty() && !incomplete.contains(&table.definition().id) {
                definitions.complete(&self.client, table.name(), &original.name).await?;
                tracked.push(table.name());
            }
        }
        if !tracked.is_empty() {
            Definitions::wait(&self.client, &tracked).await;
        }
        Ok(())
    }

    /// Gives all staged tables their names at once. [`Destinations::secure`] must follow.
    ///
    /// # Errors
    /// No name has changed, unless the error is [`CommandError::Unknown`]. Call [`Destinations::abandon`].
    pub async fn publish(&mut self) -> Result<(), CommandError> {
        if !self.staged.is_empty() {
            self.check_still_blank().await?;
            self.exchange().await?;
            self.staged.clear();
        }
        Ok(())
    }

    /// Gives all new tables their quotas and their deletion protection, after they are published.
    ///
    /// # Errors
    /// Names all that is missing. The tables have their names and their data.
    pub async fn secure(&self) -> Result<(), CommandError> {
        let mut errors = Vec::new();
        for Destination { model, original, .. } in &self.opened {
            if let Some(model) = model {
                errors.extend(creation::set_quota(&self.client, &original.name, model).await.err());
                errors.extend(creation::protect(&self.client, &original.name, model).await.err());
            }
        }
        let all = errors.into_iter().reduce(|all, next| all.advised(&next.to_string()));
        let Some(error) = all else { return Ok(()) };
        Err(error.advised(&format!(
            "the data is stored, and only `{} tables alter` adds what is missing",
            command::client()
        )))
    }

    /// Programs may have begun to write into a blank table while its copy was filled. Nobody has agreed to lose that.
    async fn check_still_blank(&self) -> Result<(), CommandError> {
        for Destination { original: Original { name, present, .. }, .. } in &self.opened {
            if let Some(present) = present
                && !self.choice.replaces()
                && has_keys(present).await?
            {
                return Err(CommandError::BadInput(format!(
                    "the table {name} was empty, but has got data meanwhile: choose --replace or --merge"
                )));
            }
        }
        Ok(())
    }

    async fn exchange(&self) -> Result<(), CommandError> {
        let renamings = self.opened.iter().map(|Destination { table, original, .. }| {
            let renaming = Renaming::new(table.definition(), &original.name);
            match &original.present {
                Some(present) => renaming.replacing(present.definition()),
                None => renaming,
            }
        });
        match self.client.rename_tables(Vec::from_iter(renamings)).await.map_err(CommandError::from)
        {
            Ok(_) => Ok(()),
            Err(error @ CommandError::Unknown(_)) => Err(error.prefixed(UNKNOWN_EXCHANGE)),
            Err(error) => Err(error
                .prefixed("the filled tables cannot get their names, which --merge does not need")),
        }
    }

    /// Says what an error means for the user if the tables were staged.
    pub fn failure(error: CommandError) -> CommandError {
        match error {
            CommandError::Unknown(text) if text.starts_with(UNKNOWN_EXCHANGE) => {
                CommandError::Unknown(text)
            }
            // Only a staged table may have got the write.
            CommandError::Unknown(text) => {
                CommandError::NotDone(text).advised("no table was changed")
            }
            error => error.advised("no table was changed"),
        }
    }

    /// Drops the staged tables, unless they are published.
    pub async fn abandon(self) {
        for name in &self.staged {
            if let Err(error) = staging::discard(&self.client, name).await {
                note(&format!(
                    "the unfinished table {name} may be left: {error}; the next restore drops it, and so does `{} tables drop`",
                    command::client()
                ));
            }
        }
    }
}

/// Whether nothing is lost with a table. Without keys, it may still have events, or a history of deleted keys.
async fn is_blank(table: &Table) -> Result<bool, CommandError> {
    let definition = table.definition();
    Ok(definition.feed().is_none() && definition.history().is_none() && !has_keys(table).await?)
}

/// Whether a table has a value.
pub(crate) async fn has_keys(table: &Table) -> Result<bool, CommandError> {
    let mut pages = table.export();
    let unknown = |error| {
        CommandError::from(error)
            .prefixed(&format!("it is unknown whether {} has data", table.name()))
    };
    while let Some(items) = pages.next().await.map_err(unknown)? {
        if !items.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
