//! What operators see of background jobs.

use quoit_sandbox::{describe, http_get, until, wanted};

#[test]
fn a_job_that_keeps_failing_is_shown_until_it_succeeds() {
    let up = super::cluster().start();
    up.run(&["tables", "create", "tenant", "--w", "one", "--max-bytes", "10K"]);
    let wait_for = |state: &str, failing: u8| {
        until("the list has the job's state", || {
            let words = ["sizes", "-", "n1", state];
            wanted(up.run(&["jobs"]), |it| {
                it.lines().any(|line| line.split_whitespace().take(4).eq(words))
            })
        });
        until("the metric of the alert follows", || {
            let metrics = http_get(up.http_address(0), "/metrics")?.body;
            wanted(metrics, |it| it.contains(&format!("quoit_failing_jobs {failing}\n")))
        });
    };
    wait_for("ok", 0);

    // Without a majority of the voters, the record cannot say that the table is full.
    up.kill("n2");
    up.kill("n3");
    up.run(&["put", "tenant", "key", &"x".repeat(50_000)]);
    wait_for("failing", 1);
    assert!(
        up.run(&["jobs"])
            .contains("last error in sizes on n1: the size of tenant cannot be recorded")
    );
    until("the status names the job", || {
        let status = describe(&up.command(&["status"]).output().expect("it runs"));
        wanted(status, |it| it.contains("see the job sizes"))
    });

    let _nodes = [up.serve("n2"), up.serve("n3")];
    wait_for("ok", 0);
}
