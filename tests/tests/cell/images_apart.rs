//! Images with several API processes: each stores its own replicas, any of them serves an image, and a lost disk is
//! re-replicated.

use std::path::Path;
use std::time::Duration;

use cell_tests::{Cell, Client, ProcessSet, until};
use serde_json::json;

const WITHIN: Duration = Duration::from_secs(60);

/// The image's content. It is text because the client returns bodies as text.
const CONTENT: &str = "what the image holds, and every process gives";

/// The blobs in the image directory `sub` of the home, except the built-in image.
fn blobs(cell: &Cell, sub: &str, besides: &[String]) -> Vec<String> {
    let found = std::fs::read_dir(cell.path(sub).join("blobs")).into_iter().flatten();
    let names = found.map(|entry| entry.expect("it can be read").file_name().to_string_lossy().into_owned());
    names.filter(|name| !besides.contains(name)).collect()
}

/// Deletes all data of the process that used the directory `dir`.
fn lose(dir: &Path) {
    for sub in ["blobs", "incoming"] {
        std::fs::remove_dir_all(dir.join(sub)).expect("it exists");
    }
    std::fs::remove_file(dir.join("id")).expect("it exists");
}

fn upload(client: &Client) -> String {
    let body = json!({ "name": "mine", "disk_format": "raw", "container_format": "bare" });
    let id = client.post("/image/v2/images", &body).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    let sent = client.send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(CONTENT.as_bytes()));
    sent.expect("it is answered").is(204);
    id
}

fn download(client: &Client, id: &str) {
    let got = client.get(&format!("/image/v2/images/{id}/file")).is(200);
    assert_eq!(got.body, json!(CONTENT));
    let range = client.send("GET", &format!("/image/v2/images/{id}/file"), &[("range", "bytes=5-13")], None);
    assert_eq!(range.expect("it is answered").is(206).body, json!(&CONTENT[5..14]));
}

#[test]
fn image_survives_loss_of_the_uploading_process() {
    let (cell, mut processes) = ProcessSet::with_new_cell();
    let tiny = blobs(&cell, "images", &[]);
    assert_eq!(tiny.len(), 1);
    let main = ProcessSet::address();
    processes.serve("main", "liveness,store,scheduler,coordinator", &main, &[]);
    processes.set_bootstrap(&[&main]);
    let second = ProcessSet::address();
    processes.serve("one", "api", "127.0.0.1:0", &[]);
    processes.serve("two", "api", "127.0.0.1:0", &["--listen", &second]);
    cell.operator(&["config", "set", "image.settle_seconds", "1"]);
    let one = cell.admin();
    let authority = cell.home().join("pki/authority.crt");
    let two = Client::anonymous(&format!("https://{second}"), &authority).with_token(one.token());

    // The process that receives an upload replicates it to the peers that it knows.
    until("both are listed as serving", WITHIN, || {
        let listed = cell.try_operator(&["names", "list", "--role", "api"])?;
        let serving = listed.as_array().into_iter().flatten().filter(|one| one["serving"] == true).count();
        if serving == 2 { Ok(()) } else { Err(listed.to_string()) }
    });

    // Both have a replica by the time the upload is acknowledged, and either serves it.
    let id = upload(&one);
    let (at_one, at_two) = (blobs(&cell, "images", &tiny), blobs(&cell, "images/2", &tiny));
    assert!(at_one.len() == 1 && at_one == at_two, "{at_one:?} {at_two:?}");
    download(&one, &id);
    download(&two, &id);

    // The first is lost permanently. The second serves the image, and a replacement restores the second replica.
    processes.kill("one");
    lose(&cell.path("images"));
    download(&two, &id);
    until("status reports the missing replica", WITHIN, || {
        let status = cell.try_operator(&["status"])?;
        let lacking = status["images_lacking"].as_array().cloned().unwrap_or_default();
        let mine = lacking.iter().find(|image| image["sha256"] == json!(at_one[0])).cloned();
        mine.filter(|image| image["there"] == 1 && image["wanted"] == 2).ok_or_else(|| status.to_string())
    });
    processes.serve("third", "api", "127.0.0.1:0", &[]);
    let third = cell.anonymous().with_token(one.token());
    download(&third, &id);
    until("the third has a replica", WITHIN, || match blobs(&cell, "images", &tiny) {
        found if found == at_one => Ok(()),
        found => Err(format!("{found:?}: {}", processes.log("third"))),
    });

    // The second is killed, leaving only the re-replicated copy. Deleting the image removes every replica.
    processes.kill("two");
    download(&third, &id);
    third.delete(&format!("/image/v2/images/{id}")).is(204);
    cell.purge_bin();
    processes.serve("two", "api", "127.0.0.1:0", &["--listen", &second]);
    for sub in ["images", "images/2"] {
        until("the content is gone", WITHIN, || match blobs(&cell, sub, &tiny) {
            found if found.is_empty() => Ok(()),
            found => Err(format!("{sub}: {found:?}")),
        });
    }
}
