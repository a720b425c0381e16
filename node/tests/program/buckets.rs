//! Backups in a bucket as an operator makes them: wrong settings, a schedule, damage, and a restore after all nodes are gone.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quoit_sandbox::s3::{ACCESS_KEY, Server};
use quoit_sandbox::{Launcher, Up, describe, until};

use crate::backup::{fill, held};
use crate::cluster;

pub(super) const URL: &str = "s3://bucket/quoit";
const SECRET: &str = "the/secret+of+the+bucket";
const TOKEN: &str = "the-session-token";
pub(super) const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
const TABLES: [&str; 3] = ["names", "carts", "bank"];
const SCHEDULE: [&str; 7] = ["backup", "schedule", "--every", "300 Days", "--keep", "400D", "--to"];

#[test]
fn a_backup_in_a_bucket_is_restored_after_all_nodes_are_gone() {
    let launcher = cluster();
    let server = Server::start();
    let file = |name: &str| launcher.path(name).to_str().expect("text").to_owned();
    fs::write(file("key"), format!("{KEY}\r\n")).expect("written");
    fs::write(file("other-key"), KEY.replace('0', "1")).expect("written");
    let up = launcher.start();
    let connected = up.client();
    fill(&up, &connected);
    up.run(&["access", "grant", "shop", "--role", "read-only"]);
    up.run(&["tables", "create", "bank", "--policy", "register", "--feed", "on"]);
    let bank = connected.table("bank").expect("it was created");
    connected.transaction().add(&bank, "a", -5).add(&bank, "b", 5).run().expect("it commits");
    let expected = TABLES.map(|table| held(&connected, table));

    schedule(&up, &server, launcher.scratch());
    let mut shorter = vec!["backup", "schedule", "--every", "300d", "--keep", "3m", "--to", URL];
    up.fails(&shorter, 2, "is shorter than the present 400d");
    assert!(up.run(&["backup"]).contains("kept for 400d"));
    shorter[5] = "399d";
    shorter.push("--yes");
    assert!(up.run(&shorter).contains("kept for 399d"));
    // Each change of the schedule makes a backup too. This one is the latest.
    let name = up.json(&["backup", "now"])["name"].as_str().expect("a name").to_owned();
    assert!(up.run(&["backup", "list"]).contains(&format!("{name}  complete")));
    assert!(up.run(&["backup"]).contains(URL));
    assert_eq!(up.json(&["status"])["backups"]["interval_seconds"], 300 * 86_400);
    assert!(server.objects().values().all(|object| !contains(object, "value 1")));
    for command in [["backup", "verify"], ["backup", "list"], ["restore", "folder"]] {
        let line = [&command[..], &["--key-file", "wrong"]].concat();
        up.fails(&line, 2, "--key-file would have no effect without a bucket");
    }
    up.run(&["backup", "stop"]);
    up.fails(&["backup", "now"], 2, "no backups are scheduled");
    drop((bank, connected));
    up.stop();
    let logs = texts_below(&launcher.directory);
    assert!(contains(&logs, "change_backups") && contains(&logs, "part of a backup uploaded"));
    assert!([KEY, SECRET, TOKEN].iter().all(|secret| !contains(&logs, secret)));
    start_without_credentials(&launcher, &launcher.path("credentials"));
    fs::remove_dir_all(&launcher.directory).expect("removed");

    let new = cluster().nodes(1).start();
    let (key, other_key, credentials) = (file("key"), file("other-key"), file("credentials"));
    let bucket = [URL, "--endpoint", &server.url, "--credentials-file", &credentials];
    new.fails(&[&["restore"], &bucket[..]].concat(), 2, "name the backup key");
    new.fails(
        &[&["restore", "--key-file", &other_key], &bucket[..]].concat(),
        2,
        "wrong backup key",
    );
    let bucket = [&bucket[..], &["--key-file", &key]].concat();
    let (verify, restore) = (["backup", "verify"], ["restore", "--backup", "latest", "--access"]);
    let (verify, restore) = ([&verify, &bucket[..]].concat(), [&restore, &bucket[..]].concat());
    new.run(&verify);

    damage(&server, &format!("/n1/files/{name}.flushed"));
    let output = new.command(&restore).output().expect("the program runs");
    let said = describe(&output);
    assert!(output.status.success() && said.contains("the part of n1 is not intact"), "{said}");
    assert_eq!(TABLES.map(|table| held(&new.client(), table)), expected);
    assert!(said.contains("bank has a new feed"), "{said}");
    assert!(new.run(&["access", "list"]).contains("shop"));

    damage(&server, &format!("/n2/files/{name}.flushed"));
    new.fails(&restore, 2, "is not complete");
    new.fails(&verify, 3, "is damaged");
    let listed = new.run(&[&["backup", "list"], &bucket[..]].concat());
    assert!(listed.contains(&format!("{name}  incomplete")), "{listed}");
    new.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_node_deletes_backups_only_while_it_reaches_the_voters() {
    let (up, server) = (cluster().start(), Server::start());
    fs::write(up.path("key"), KEY).expect("written");
    schedule(&up, &server, up.scratch());
    up.run(&["backup", "now"]);
    up.run(&["backup", "schedule", "--every", "5s", "--keep", "20s", "--to", URL, "--yes"]);
    up.run(&["backup", "now"]);
    up.kill("n2");
    up.kill("n3");
    let parts = || {
        let objects = server.objects();
        BTreeSet::from_iter(objects.keys().filter(|it| it.contains("/n1/manifests/")).cloned())
    };
    let after_further = |count| {
        let known = parts();
        until("n1 makes parts", || Some(parts()).filter(|it| (it - &known).len() >= count))
    };
    // The first wait outlasts the lease, and the second one `--keep`.
    let kept = after_further(2);
    assert!(kept.is_subset(&after_further(4)));
    let _voter = up.serve("n2");
    until("expired parts are deleted", || !kept.is_subset(&parts()));
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn the_restore_of_a_small_table_reads_no_value_of_a_large_one() {
    let (up, server) = (cluster().start(), Server::start());
    fs::write(up.path("key"), KEY).expect("written");
    up.run(&["tables", "create", "small"]);
    up.run(&["put", "small", "k", "v"]);
    up.run(&["tables", "create", "large", "--w", "all"]);
    let large = up.client().table("large").expect("it was created");
    for key in 0..40 {
        large.replace(key.to_string(), vec![key; 1 << 20]).expect("written");
    }
    schedule(&up, &server, up.scratch());
    up.run(&["backup", "now"]);
    up.run(&["backup", "stop"]);
    // A download of these objects would report their damage.
    server.objects().values_mut().filter(|it| it.len() > 1 << 20).for_each(|it| it[100] ^= 1);
    for (table, meets_damage) in [("small", false), ("large", true)] {
        let mut restore = up.command(&["restore", URL, "--endpoint", &server.url]);
        restore
            .args(["--table", table, "--replace", "--yes"])
            .arg("--key-file")
            .arg(up.path("key"));
        let output = restore.arg("--credentials-file").arg(up.path("credentials")).output();
        let output = output.expect("it runs");
        let said = describe(&output);
        assert_eq!(
            [said.contains("not intact"), !output.status.success()],
            [meets_damage; 2],
            "{said}"
        );
    }
}

/// Sets the schedule, after each mistake in the settings has been refused with its cause.
pub(super) fn schedule(up: &Up, server: &Server, scratch: &Path) {
    let to = |url| [&SCHEDULE[..], &[url]].concat();
    let write_credentials = |id: &str| {
        let text = format!(
            "aws_access_key_id={id}\naws_secret_access_key={SECRET}\naws_session_token={TOKEN}"
        );
        fs::write(scratch.join("credentials"), text).expect("written");
    };
    write_credentials("WRONG");
    up.fails(&to(URL), 3, "n1, n2 and n3: there is no backup key");
    let settings = format!(
        "key_file = \"../../key\"\ncredentials_file = \"../../credentials\"\nendpoint = \"{}\"\n",
        server.url
    );
    for (id, _) in &up.nodes {
        up.configure_node(id, "[backup]", &settings);
        up.run(&["reload", "--config", up.config(id).to_str().expect("text")]);
    }
    let with_secret = format!("s3://id:{SECRET}@bucket");
    for (url, cause) in [(URL, "refuses the credentials"), (&with_secret, "write only s3://BUCKET")]
    {
        let said = describe(&up.command(&to(url)).output().expect("the program runs"));
        assert!(said.contains(cause) && !said.contains(SECRET) && !said.contains(TOKEN), "{said}");
    }
    write_credentials(ACCESS_KEY);
    up.fails(&to("s3://other/quoit"), 3, "does not exist");
    assert!(up.run(&to(URL)).contains("every 300d, and are kept for 400d"));
}

/// Only `--check` refuses an empty file with credentials.
fn start_without_credentials(launcher: &Launcher, credentials: &Path) {
    let content = fs::read(credentials).expect("read");
    fs::write(credentials, "").expect("written");
    let up = launcher.start();
    let config = up.config("n1");
    up.fails(&["serve", "--check", "--config", config.to_str().expect("text")], 2, "credentials");
    up.stop();
    fs::write(credentials, content).expect("written");
}

fn damage(server: &Server, name: &str) {
    let mut objects = server.objects();
    let (_, object) = objects.iter_mut().find(|(path, _)| path.contains(name)).expect("uploaded");
    *object.last_mut().expect("no object is empty") ^= 1;
}

/// The logs, audit logs and small files of the nodes.
fn texts_below(cluster: &Path) -> Vec<u8> {
    let folders = ["n1", "n2", "n3"].map(|id| [cluster.join(id), cluster.join(id).join("data")]);
    let entries = folders.iter().flatten().flat_map(|folder| fs::read_dir(folder).expect("there"));
    entries.filter_map(|entry| fs::read(entry.ok()?.path()).ok()).flatten().collect()
}

fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}
