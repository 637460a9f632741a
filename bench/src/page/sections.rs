//! The content of the performance page: its sections, their methods and their benchmarks.
//!
//! The sections are measured in this order, the most important first. Texts describe methods, and never results.

/// The location of the code that a benchmark measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The binary.
    Binary,
    /// The binary, in turns with that of the previous release.
    BothBinaries,
    /// The kernel, as configured by code in the load generator. That must have the binary's commit.
    KernelPath,
}

/// One command, and its table.
pub struct Run {
    /// The arguments of `cargo xtask bench`.
    pub args: &'static str,
    pub subject: Subject,
    /// Parts of the names of rows that the page omits, because they repeat a figure or have another subject.
    pub omitted: &'static [&'static str],
}

impl Run {
    const fn new(args: &'static str, subject: Subject) -> Run {
        Run { args, subject, omitted: &[] }
    }

    /// The name of a row, without that of the layout or scenario, which the section's text describes.
    pub fn shorten<'a>(&self, measure: &'a str) -> &'a str {
        let variant = self.args.split(' ').skip_while(|word| !["--layout", "--scenario"].contains(word)).nth(1);
        variant.and_then(|variant| measure.strip_prefix(variant)?.strip_prefix(": ")).unwrap_or(measure)
    }

    const fn omit(self, omitted: &'static [&'static str]) -> Run {
        Run { omitted, ..self }
    }
}

pub struct Section {
    /// The value for `--section`.
    pub name: &'static str,
    pub title: &'static str,
    /// Lines of Markdown.
    pub method: &'static [&'static str],
    pub runs: &'static [Run],
    /// Whether it is measured without `--section`.
    pub is_default: bool,
}

/// A figure at the top of the page, and in the README.
pub struct Headline {
    pub label: &'static str,
    pub run: Run,
    /// The name of its row.
    pub measure: &'static str,
}

pub const CLUSTER: Run = Run::new("cluster --seconds 15 --pairs 3", Subject::BothBinaries).omit(&[
    "load generator",
    "deletes",
    "look-ups",
    "bytes from",
    "including reads",
]);
const SPREAD: Run = Run::new("cluster --spread --seconds 15 --pairs 3", Subject::BothBinaries).omit(&[
    "load generator",
    "deletes",
    "look-ups",
    "bytes",
    "including reads",
    "puts",
]);
const ROUNDS: Run =
    Run::new("rounds --pairs 3", Subject::BothBinaries).omit(&["last round: ", "at the end", "part of a name"]);
const RESTART: Run = Run::new("scale --layout tenth --phase restart --pairs 1", Subject::BothBinaries).omit(&[
    "enrolment",
    "setup of",
    "CPU per create",
]);
const MIXED_ON_CLUSTER: Run =
    Run::new("mixed --store cluster --pairs 3", Subject::BothBinaries).omit(&["load generator"]);
pub const LARGE: Run = Run::new("scale --layout tenth --phase lists,idle,agents,failover", Subject::Binary).omit(&[
    "enrolment",
    "setup of",
    "servers created",
    "CPU per create",
    "p50",
    "list, slowest",
]);

const OVERLOAD: Run = Run::new("overload --scenario fifty-obey --pairs 3", Subject::BothBinaries);
const ALONE: Run = Run::new("alone", Subject::Binary);
const STREAMS: Run = Run::new("packets --traffic stream,round-trips", Subject::KernelPath).omit(&["MTU 1,500"]);
const BALANCERS: Run = Run::new("balancers", Subject::Binary);
const UNDO: Run = Run::new("undo --cycles 2000", Subject::Binary).omit(&["CPU per"]);

pub const HEADLINES: &[Headline] = &[
    Headline {
        label: "servers created per second until they are `ACTIVE`, on a cluster of three with 500 nodes",
        run: CLUSTER,
        measure: "servers created to ACTIVE",
    },
    Headline {
        label: "API requests per second on that cluster, with nine reads to one create",
        run: MIXED_ON_CLUSTER,
        measure: "mixed requests",
    },
    Headline {
        label: "servers created per second on a single control host, with 50 nodes",
        run: ROUNDS,
        measure: "first round: servers created to ACTIVE",
    },
    Headline {
        label: "the control plane's time for one new server, in an idle cell",
        run: ALONE,
        measure: "one create alone to ACTIVE, p50",
    },
    Headline {
        label: "the same for a quiet tenant, while fifty projects flood the cell",
        run: OVERLOAD,
        measure: "fifty-obey: quiet create to ACTIVE, p50",
    },
    Headline {
        label: "pause in writes when one of three control processes is killed, with 50,000 servers",
        run: LARGE,
        measure: "tenth: failover: longest time without a write",
    },
    Headline {
        label: "from the restart of such a cell's only control process until a new server is `ACTIVE`",
        run: RESTART,
        measure: "tenth: control restart: a new server is ACTIVE",
    },
    Headline {
        label: "one TCP connection between two hosts, through security groups and without encryption",
        run: STREAMS,
        measure: "two hosts: one connection",
    },
    Headline {
        label: "outage of a load balancer when its host dies",
        run: BALANCERS,
        measure: "the outage when a load balancer's host dies",
    },
    Headline {
        label: "undo of the deletion of 100 servers with a volume each",
        run: UNDO,
        measure: "undo 100 servers with a volume each",
    },
];

pub const SECTIONS: &[Section] = &[
    Section {
        name: "cluster",
        title: "Creates on a cluster",
        method: &[
            "The cluster is the manual's: three control processes, and three etcd members with TLS. It has 500 fake",
            "nodes. 64 clients create servers in 20 projects, in a closed loop: first at one address, as with a",
            "virtual IP, and then at all three. The time runs until the last server is `ACTIVE`. Transactions, keys",
            "and bytes are from etcd's metrics; concurrent creates share transactions.",
        ],
        runs: &[CLUSTER, SPREAD],
        is_default: true,
    },
    Section {
        name: "creates",
        title: "Creates",
        method: &[
            "Creates in one project on the embedded store, which a single control host uses. `rounds` fills one cell",
            "in four rounds. `nodes` compares the first rounds of two new cells, which shows the cost of",
            "[distributing a network's state](networking.md#distributing-state).",
        ],
        runs: &[ROUNDS, Run::new("nodes --seconds 8 --pairs 1", Subject::BothBinaries)],
        is_default: true,
    },
    Section {
        name: "restart",
        title: "Restart of the control process",
        method: &[
            "The cell has a tenth of the [full size](#the-full-size): 500 fake nodes and 50,000 servers in 2,000",
            "projects, each with a network and a router. It is filled through the API, on one etcd member. Its only",
            "control process is then killed and started again.",
            "",
            "From that start, one tenant lists its servers and another requests a new one. Both repeat a failed",
            "request after 50 ms, and a server in `ERROR` is counted and replaced. The targets are a tenth of those",
            "for the full size.",
        ],
        runs: &[RESTART],
        is_default: true,
    },
    Section {
        name: "overload",
        title: "Overload",
        method: &[
            "Each scenario has two runs on new cells with 100 fake nodes. First, 64 clients in a closed loop measure",
            "the *capacity*. Then 1,900 clients demand twenty times that rate; queues and [delayed",
            "refusals](overload.md) hold the *offered* load far below it. *Goodput* counts their servers that become",
            "`ACTIVE`. Meanwhile a *quiet* tenant lists ten servers fifty times a second, and creates four servers a",
            "second. Its latency is *normal* at up to twice that of an idle cell.",
            "",
            "Here the flood comes from fifty projects whose clients obey `Retry-After`. `--help` describes the other",
            "scenarios.",
        ],
        runs: &[OVERLOAD],
        is_default: true,
    },
    Section {
        name: "ceph",
        title: "Ceph volumes",
        method: &[
            "A real guest reports when its disk appears, and times its own writes. It alternates with a guest of",
            "bare QEMU for five rounds. The pool has one OSD in memory. An attachment includes",
            "[fencing](storage.md#fencing-in-ceph), which the baseline lacks.",
        ],
        runs: &[Run::new("volumes --part attach --storage ceph --pairs 1", Subject::BothBinaries)
            .omit(&["sees it, on top"])],
        is_default: true,
    },
    Section {
        name: "networks",
        title: "Networks",
        method: &[
            "Hosts are network namespaces, which the agent's [network code](networking.md) configures from within",
            "the load generator. So these figures have no column for another binary. Each path alternates with plain",
            "bridges, VXLAN and routes that filter nothing. Small packets are UDP datagrams of 64 bytes.",
            "",
            "`plugs` adds a port to a node that has 500 of a network's 10,000 ports, and to an empty node as the",
            "baseline. Both times include that code, in the load generator's profile.",
        ],
        runs: &[
            Run::new("packets --traffic small-packets", Subject::KernelPath).omit(&["MTU 1,500"]),
            Run::new("plugs", Subject::KernelPath),
        ],
        is_default: true,
    },
    Section {
        name: "mixed",
        title: "Mixed load",
        method: &[
            "Nine reads to one write, from several projects. Each client creates a server, and then reads it five",
            "times, a detailed list of 20 servers twice, its ports and the flavors. The time runs until all servers",
            "are `ACTIVE`. The first cell is a cluster, and the second has the embedded store.",
        ],
        runs: &[
            MIXED_ON_CLUSTER,
            Run::new("mixed --nodes 50 --pairs 3", Subject::BothBinaries).omit(&["load generator", "p50"]),
        ],
        is_default: true,
    },
    Section {
        name: "large",
        title: "A large cell",
        method: &[
            "Another cell with a tenth of the full size. All agents share this machine; in a real cell each has its",
            "own.",
            "",
            "After the restart of all agents, servers end in `ERROR` until the first node is up.",
            "",
            "For the *failover*, the cell has three control processes. One is killed, and started again a second",
            "later. Twelve clients list servers, and twelve create them, with pauses of 0.2 and 0.5 s. As behind a",
            "TCP load balancer, a refused connection goes to the next process, and the restarted one gets requests",
            "as soon as it listens. Latencies include repetitions, and a new server is polled every 50 ms.",
        ],
        runs: &[LARGE],
        is_default: true,
    },
    Section {
        name: "requests",
        title: "Single requests",
        method: &["Reads, logins and one create at a time, with the embedded store."],
        runs: &[Run::new("reads", Subject::Binary), Run::new("tokens", Subject::Binary), ALONE],
        is_default: true,
    },
    Section {
        name: "streams",
        title: "TCP throughput and latency",
        method: &["The paths and baselines are those of the [small packets](#networks)."],
        runs: &[STREAMS],
        is_default: true,
    },
    Section {
        name: "migration",
        title: "Migration",
        method: &[
            "An idle guest migrates with its disk between two nodes of one machine, in turns with an encrypted",
            "migration under plain QEMU. Downtime is the gap between two ticks on its console, and depends on QEMU's",
            "version.",
        ],
        runs: &[Run::new("moves", Subject::Binary).omit(&["endpoint failover"])],
        is_default: true,
    },
    Section {
        name: "volumes",
        title: "Volumes",
        method: &[
            "The method is that for [Ceph](#ceph-volumes). The times of snapshots end when the API reports the",
            "result. Without direct I/O, a server's memory limit includes its page cache, which slows sequential",
            "writes beyond that limit.",
        ],
        runs: &[Run::new(
            "volumes --part attach,snapshots,backups --storage local,exported \
             --data-mib 256 --backup-mib 1024 --repeats 1",
            Subject::Binary,
        )
        .omit(&["median of 1"])],
        is_default: true,
    },
    Section {
        name: "site",
        title: "Backup and recovery of a site",
        method: &[
            "The destination is a directory. Both directions pass over the data twice: between the disk and the",
            "cell's blobs, and between those and the [destination](backups.md#the-copy-outside-the-site).",
        ],
        runs: &[Run::new("volumes --part site --storage local --backup-mib 2048", Subject::Binary)],
        is_default: true,
    },
    Section {
        name: "guests",
        title: "Guests",
        method: &[
            "Disk and network speed inside a guest, as medians of three rounds. The baseline is plain QEMU with the",
            "default options of Proxmox.",
        ],
        runs: &[Run::new("guests", Subject::Binary)],
        is_default: true,
    },
    Section {
        name: "balancers",
        title: "Load balancers",
        method: &[
            "Clients and members run in the load generator, so no guest takes CPU time. The baseline is bare HAProxy",
            "with one thread, on the same path. TLS is version 1.3, with an RSA key of 2,048 bits.",
        ],
        runs: &[BALANCERS],
        is_default: true,
    },
    Section {
        name: "undo",
        title: "Undo and takeover",
        method: &[
            "With fake nodes. Cycles of create and delete alternate between a cell with a [recycle bin](undo.md) and",
            "one without, which is the baseline. `import` writes the records of a takeover, without a source cloud.",
        ],
        runs: &[UNDO, Run::new("import", Subject::Binary)],
        is_default: true,
    },
    Section {
        name: "full-size",
        title: "The full size",
        method: &[
            "The full size is 5,000 fake nodes and 500,000 servers in 20,000 projects. It needs more than 23 GiB of",
            "memory, half of it for the agents. This cell has 200,000 servers, the [tested",
            "limit](../operator/sizing.md#size-of-a-cell). It is measured only with `--page --section full-size`.",
        ],
        runs: &[Run::new("scale --layout largest --phase lists,idle,restart --restarts 1", Subject::Binary)
            .omit(&["setup of", "CPU per create"])],
        is_default: false,
    },
];
