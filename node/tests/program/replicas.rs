//! An operator changes the N of a table.

use crate::cluster;

#[test]
fn a_table_gets_further_replicas_that_have_its_keys() {
    let up = cluster().start();
    up.run(&["tables", "create", "carts", "--n", "2"]);
    up.run(&["tables", "create", "notes", "--sloppy"]);
    for cart in 0..20 {
        up.run(&["put", "carts", &format!("cart {cart}"), "apples"]);
    }
    up.fails(&["tables", "alter", "carts", "--n", "4"], 2, "choose N from 1 to 3");
    up.fails(&["tables", "alter", "notes", "--n", "2"], 2, "sloppy");

    up.run(&["tables", "alter", "carts", "--n", "3"]);
    let table = &up.json(&["plan"])["tables"][0];
    assert_eq!((table["from"].as_str(), table["to"].as_str()), (Some("2"), Some("3")));
    up.run(&["apply", "--wait"]);

    // A script may run again: it creates the table as before, and asks for what the table has.
    up.run(&["tables", "create", "carts", "--n", "2"]);
    up.run(&["tables", "alter", "carts", "--n", "3"]);
    let carts = &up.json(&["tables"])["tables"][0];
    // The figure is the mean of the replicas.
    assert_eq!(
        (carts["n"].as_u64(), carts["live_keys_estimate"].as_u64()),
        (Some(3), Some(20)),
        "{carts}"
    );
    assert_eq!(up.run(&["keys", "carts"]).lines().count(), 20);

    // A greater N must not take the promise of R + W > N from a table unnoticed.
    up.run(&["tables", "create", "narrow", "--n", "1", "--r", "one", "--w", "one"]);
    up.run(&["tables", "alter", "narrow", "--n", "3"]);
    up.fails(&["apply"], 2, "R + W > N stops holding");
    up.run(&["apply", "--force"]);
    up.stop();
}
