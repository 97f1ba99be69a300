//! What the commands for certificates print.

use std::path::Path;

use holdfast_cluster::link::cert::{Issued, Subject};

/// Output of `holdfast cert key`: how the nodes use the file. `id` is the public name of the key.
pub(crate) fn link_key_text(out: &Path, id: &str) -> String {
    let file = out.display();
    format!(
        "Created the link key {id} in {file}. Copy the file to each machine, and run the same command on all of them:\n\n  \
         holdfast start --seeds kelp-1,kelp-2,kelp-3 --link-key-file {file}\n\n\
         Keep the file secret: whoever has it can join the cluster and read all its data."
    )
}

/// Output of `holdfast cert new`: which files each node needs, and the settings that name them.
pub(crate) fn cert_text(out: &Path, nodes: u16) -> String {
    let dir = out.display();
    let mut text = format!(
        "Created a new certificate authority (CA) in {dir}, and certificates for {nodes} nodes. Nodes with another CA refuse them.\n\
         Copy to each node its files, e.g. to /etc/holdfast/link:\n\n"
    );
    for node in 1..=nodes {
        text += &format!("  node {node:<5} {dir}/ca.pem  {dir}/node-{node}.pem  {dir}/node-{node}.key\n");
    }
    text +=
        "\nName them in the settings file of the node, here of node 1:\n\n  node_id = 1\n\n  [cluster.tls]\n";
    for (key, file) in [("ca", "ca.pem"), ("cert", "node-1.pem"), ("key", "node-1.key")] {
        text += &format!("  {key} = \"/etc/holdfast/link/{file}\"\n");
    }
    text += &format!(
        "\nNo node needs {dir}/ca.key. Keep it in a safe place: with it, anybody can add nodes to the cluster."
    );
    text
}

/// Output of the commands that issue one certificate: which CA has signed it, and how it is used.
pub(crate) fn issued_text(issued: &Issued, authority: &Path, out: &Path, subject: Subject<'_>) -> String {
    let (verifiers, usage) = match subject {
        Subject::Node(_) => {
            ("Nodes", issued.files.iter().map(|path| format!("Created {}\n", path.display())).collect())
        }
        Subject::Server(_) => ("Clients and load balancers", server_cert_text(authority, out)),
        Subject::Client(name) => ("Listeners", client_cert_text(out, name)),
    };
    let authority = authority.display();
    if !issued.has_new_authority {
        return format!("Signed with the existing certificate authority (CA) in {authority}.\n\n{usage}");
    }
    format!(
        "Created a new certificate authority (CA) in {authority}. {verifiers} that trust another CA refuse this certificate.\n\
         To sign with an existing CA instead, name its directory with --authority, and an empty one with --out.\n\n{usage}"
    )
}

/// How a node and its clients use the files of `holdfast cert server`.
fn server_cert_text(authority: &Path, out: &Path) -> String {
    let authority = authority.display();
    let dir = out.display();
    format!(
        "The node uses {dir}/server.pem and {dir}/server.key:\n\n  \
         holdfast start --mqtts 127.0.0.1:8883 --tls-cert {dir}/server.pem --tls-key {dir}/server.key\n\n\
         Its clients use {dir}/ca.pem to verify the node:\n\n  \
         mosquitto_sub --cafile {dir}/ca.pem -p 8883 -t '#' -v\n\n\
         Neither needs {authority}/ca.key. Keep it in a safe place: with it, anybody can create certificates that clients trust."
    )
}

/// How the client uses the files of `holdfast cert client`.
fn client_cert_text(out: &Path, name: &str) -> String {
    let dir = out.display();
    format!(
        "The client uses {dir}/{name}.pem and {dir}/{name}.key:\n\n  \
         mosquitto_sub --cafile {dir}/ca.pem --cert {dir}/{name}.pem --key {dir}/{name}.key -p 8883 -t '#' -v\n\n\
         A listener requires such certificates with client_certificate = \"required\" and client_ca = \"{dir}/ca.pem\"."
    )
}
