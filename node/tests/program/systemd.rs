//! Tests the systemd units under a real systemd: three instances in a container are killed, frozen, reloaded under
//! load and stopped.
//!
//! This needs root, systemd-nspawn and namespaces. Where one is missing, the tests say so and pass.

mod container;

use std::fs;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quoit_sandbox::{has_programs, not_tested};

use crate::PROGRAM;
use container::Container;

/// Maximum exposure that `systemd-analyze security` may find, in tenths: 2.0.
const EXPOSURE_MAX: &str = "--threshold=20";

/// Installs the units as the Debian package does, with a shorter watchdog interval for the tests.
const INSTALL: &str = "
install -m 644 /mnt/units/*.service /etc/systemd/system/
install -D /mnt/units/instances /usr/lib/quoit/instances
install -D -m 644 /mnt/units/quoit.sysusers /usr/lib/sysusers.d/quoit.conf
systemd-sysusers quoit.conf
install -d -m 2750 -o root -g quoit /etc/quoit
install -m 640 -g quoit /mnt/units/quoit.toml /etc/quoit/quoit.toml
mkdir -p /run/systemd/system/quoit@.service.d
printf '[Service]\\nWatchdogSec=8s\\nRestartMaxDelaySec=1s\\n' > /run/systemd/system/quoit@.service.d/watchdog.conf
systemctl daemon-reload
";

/// Adds a second secret, and reloads the nodes.
const RENEW: &str = "
quoit ca secret /tmp/second
cat /tmp/second >> /etc/quoit/secret
systemctl reload quoit@1 quoit@2 quoit@3
";

/// Gives stopped instances the files that an earlier release has made: ids and certificates in place of the secret.
const AS_EARLIER_RELEASE: &str = "
for node in n1 n2 n3; do
    quoit ca issue --secret-file /etc/quoit/secret --node $node --out /etc/quoit/$node
    chmod 640 /etc/quoit/$node/node.key
done
rm /etc/quoit/secret
";

fn units() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd")
}

/// A booted container with the program and the units; `None` if there can be none here.
fn installed() -> Option<Container> {
    if let Some(prerequisite) = container::missing() {
        not_tested("the units under systemd", prerequisite);
        return None;
    }
    let units = units();
    let binds = [(Path::new(PROGRAM), "/usr/bin/quoit"), (units.as_path(), "/mnt/units")];
    match Container::boot(&binds) {
        Ok(container) => {
            container.run(INSTALL);
            Some(container)
        }
        Err(reason) => {
            eprintln!("{reason}");
            not_tested("the units under systemd", "a container that boots");
            None
        }
    }
}

impl Container {
    /// A property of an instance's unit.
    fn property(&self, instance: u8, property: &str) -> String {
        let value = self.run(&format!("systemctl show --value -p {property} quoit@{instance}"));
        value.trim().to_owned()
    }

    /// Waits until an instance serves, after this number of restarts.
    #[track_caller]
    fn wait_restarted(&self, instance: u8, restarts: u32) {
        let show = format!("systemctl show -p ActiveState,NRestarts,StatusText quoit@{instance}");
        self.wait(&show, |shown| {
            shown.contains("ActiveState=active\n")
                && shown.contains(&format!("NRestarts={restarts}\n"))
                && shown.contains("StatusText=serving; connected to 2 of 2 other members")
        });
    }

    /// The log of an instance, without the messages of systemd.
    fn log(&self, instance: u8) -> String {
        self.run(&format!("journalctl --sync; journalctl --output=cat --unit=quoit@{instance}"))
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn three_instances_are_restarted_reloaded_under_load_and_stopped_in_order() {
    let Some(host) = installed() else { return };

    // Start all instances. Their secret and their cluster are created automatically, and a unit is active as soon as its node
    // serves.
    host.run("systemctl start quoit@1 quoit@2 quoit@3");
    for instance in 1..=3 {
        host.wait_restarted(instance, 0);
    }
    host.run("quoit tables create greetings; quoit put greetings hello world --level all");

    // Kill the first node.
    host.run("systemctl kill --kill-who=main --signal=KILL quoit@1");
    host.run("quoit put greetings hello again");
    host.wait_restarted(1, 1);
    // Freeze the second node. Only the watchdog can notice this.
    host.run("systemctl kill --kill-who=main --signal=STOP quoit@2");
    host.wait_restarted(2, 1);
    assert!(host.journal().contains("Watchdog timeout"));
    assert_eq!(host.run("quoit get greetings hello --level all"), "again");

    reload_under_load(&host);
    refuse_what_is_wrong(&host);
    assert_eq!(host.property(3, "NRestarts"), "0");
    stop_in_order(&host);
}

/// Reloads all nodes with new certificates and another log level while requests are running and new clients connect.
fn reload_under_load(host: &Container) {
    host.run("quoit bench --workload a --keys 500 --operations 500 --in-flight 8 --load");
    let load = host
        .command("quoit bench --workload a --keys 500 --in-flight 8 --seconds 8 --json")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("nsenter is there");
    // Each command makes a new connection.
    let arrivals = host
        .command("for n in $(seq 60); do quoit get greetings hello; done")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("nsenter is there");
    host.run(
        "sed -i -e 's/^#level = .*/level = \"info,quoit_node=debug\"/' \
         -e 's/^#segment_mib = .*/segment_mib = 32/' /etc/quoit/quoit.toml",
    );
    host.run(RENEW);
    // `systemctl reload` has returned, so all nodes have reloaded.
    for instance in 1..=3 {
        let log = host.log(instance);
        for line in ["reloaded: certificates", "settings=\"storage.segment_mib\""] {
            assert!(log.contains(line), "{line} is not in the log of {instance}:\n{log}");
        }
    }
    let arrivals = arrivals.wait_with_output().expect("it was started here");
    assert!(arrivals.status.success(), "{arrivals:?}");
    assert_eq!(String::from_utf8_lossy(&arrivals.stdout), "again".repeat(60));
    let load = load.wait_with_output().expect("it was started here");
    let report: serde_json::Value = serde_json::from_slice(&load.stdout).expect("JSON");
    assert_eq!(report["results"]["errors"], serde_json::json!({}), "{report}");
    // New connections use the new certificates, and are logged at the new level.
    host.run("quoit get greetings hello");
    assert!(host.run("journalctl --output=cat --unit='quoit@*'").contains("DEBUG"));
}

/// A reload with files that a start would refuse fails, and changes nothing.
fn refuse_what_is_wrong(host: &Container) {
    host.run("cp -p /etc/quoit/quoit.toml /tmp/; echo 'wrong = 1' >> /etc/quoit/quoit.toml");
    host.fails("systemctl reload quoit@3");
    host.run("systemctl kill --kill-who=main --signal=HUP quoit@3");
    host.wait("journalctl --output=cat --unit=quoit@3", |log| {
        log.contains("not reloaded: the node goes on with what it has")
    });
    host.run("quoit get greetings hello --level all");
    assert_eq!(host.property(3, "ActiveState"), "active");
    host.run("mv /tmp/quoit.toml /etc/quoit/; systemctl reload quoit@3");
}

/// Stops the first node while requests are running: it finishes those that it has begun, and clients send further
/// ones to other nodes. Then stops the others.
fn stop_in_order(host: &Container) {
    let load = host
        .command("quoit bench --workload a --keys 500 --in-flight 8 --seconds 4 --json")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("nsenter is there");
    host.run("systemctl stop quoit@1");
    let load = load.wait_with_output().expect("it was started here");
    let report: serde_json::Value = serde_json::from_slice(&load.stdout).expect("JSON");
    assert_eq!(report["results"]["errors"], serde_json::json!({}), "{report}");
    for instance in 1..=3 {
        host.run(&format!("systemctl stop quoit@{instance}"));
        assert_eq!(host.property(instance, "ActiveState"), "inactive");
        assert_eq!(host.property(instance, "Result"), "success");
        let log = host.log(instance);
        for line in ["the store is open", "ready", "stopping", "drained", "stopped"] {
            assert!(log.contains(line), "{line} is not in the log of {instance}:\n{log}");
        }
        assert!(!log.contains("panicked"), "{log}");
    }
    let others = host.log(3);
    assert!(others.contains("gossip: seems dead"), "the others hear a goodbye: {others}");
}

/// The first of three nodes has an address that the machine gets only later.
#[test]
#[ignore = "slow: .ci/deep stories"]
fn systemd_retries_a_failed_start_but_not_a_wrong_configuration() {
    let Some(host) = installed() else { return };
    host.run("systemctl start quoit@1 quoit@2 quoit@3; systemctl stop quoit@1");
    host.run(
        "cd /run/systemd/system; mkdir quoit@1.service.d
         printf '[Service]\\nEnvironment=QUOIT_NODE_LISTEN=192.0.2.1:7101\\n' > quoit@1.service.d/listen.conf
         systemctl daemon-reload; systemctl start --no-block quoit@1",
    );
    host.wait("systemctl show --value -p NRestarts quoit@1", |restarts| {
        restarts.trim().parse().is_ok_and(|restarts: u32| restarts > 6)
    });
    let log = host.log(1);
    assert!(log.contains("192.0.2.1:7101 is not an address of this machine"), "{log}");
    host.run("ip address add 192.0.2.1/32 dev lo");
    host.wait("systemctl show --value -p ActiveState quoit@1", |state| state.trim() == "active");
    // A start with a wrong secret is not tried again.
    host.run("systemctl stop quoit@1; echo short > /etc/quoit/secret");
    host.fails("systemctl start quoit@1");
    assert_eq!(host.property(1, "ActiveState"), "failed");
    assert_eq!(host.property(1, "ExecMainStatus"), "2");
}

#[test]
fn instances_with_ids_keep_their_data_and_are_not_restarted_after_they_have_left() {
    let Some(host) = installed() else { return };
    host.run("systemctl start quoit@1 quoit@2 quoit@3");
    host.run("quoit tables create greetings --n 2; quoit put greetings hello world");
    host.run("systemctl stop quoit@1 quoit@2 quoit@3");
    host.run(AS_EARLIER_RELEASE);
    host.run("systemctl start quoit@1 quoit@2 quoit@3; test ! -e /etc/quoit/secret");
    assert_eq!(host.run("quoit get greetings hello"), "world");
    // The package keeps a configuration that was changed, with its list of members.
    host.run(
        "for n in 1 2 3; do
             printf '[[cluster.members]]\\nid = \"n%s\"\\naddress = \"127.0.0.1:710%s\"\\n' $n $n
         done > /etc/quoit/quoit.toml
         systemctl restart quoit@3",
    );
    host.run("quoit leave n3; quoit apply --wait");
    host.wait("systemctl show --value -p ActiveState quoit@3", |state| state.trim() == "inactive");
    // An enabled unit starts again when the host boots.
    host.fails("systemctl start quoit@3");
    assert_eq!(host.property(3, "ActiveState"), "failed");
    assert_eq!(host.property(3, "NRestarts"), "0");
}

#[test]
fn a_purge_leaves_no_links_of_enabled_units() {
    let Some(host) = installed() else { return };
    host.run("systemctl enable quoit quoit@1 quoit@2");
    let links = "find /etc/systemd/system -type l -name 'quoit*'";
    assert_eq!(host.run(links).lines().count(), 3);
    host.run("sh /mnt/units/debian/postrm remove");
    assert_eq!(host.run(links).lines().count(), 3, "a removed package may come back");
    host.run("sh /mnt/units/debian/postrm purge");
    assert_eq!(host.run(links), "");
}

#[test]
fn the_units_are_hardened_and_differ_only_where_they_must() {
    let text = |name: &str| fs::read_to_string(units().join(name)).expect("a unit");
    let settings = |name: &str| {
        let text = text(name).replace(
            "/usr/lib/quoit/instances serve %i",
            "/usr/bin/quoit serve --config %E/quoit/quoit.toml",
        );
        let kept = text.lines().filter(|line| {
            let differs = [
                "#",
                "Description=",
                "Environment=",
                "StateDirectory=",
                "Wants=",
                "After=",
                "SyslogIdentifier=",
            ];
            !differs.iter().any(|start| line.starts_with(start))
        });
        kept.map(ToOwned::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(settings("quoit.service"), settings("quoit@.service"));

    if !has_programs("the hardening of the units", &["systemd-analyze"]) {
        return;
    }
    for unit in ["quoit.service", "quoit@.service"] {
        let output = Command::new("systemd-analyze")
            .args(["security", "--offline=true", "--no-pager", EXPOSURE_MAX])
            .arg(units().join(unit))
            .output()
            .expect("it was there");
        let text = String::from_utf8_lossy(&output.stdout);
        println!("{}", text.lines().last().unwrap_or_default());
        assert!(output.status.success(), "{text}");
    }
}
