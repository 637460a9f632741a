"""The findings that are no faults, and the routes that the suite cannot reach. Each has its reason."""
import dataclasses


@dataclasses.dataclass(frozen=True)
class Difference:
    """A regular expression for findings with their examples. It applies from the minor version `since`."""

    pattern: str
    reason: str
    since: int = 0


NO_SCHEMA = "Tempest has no schema for this microversion, and Cinder's view adds the attribute"
NO_HOST_DOWN = "it needs a host that is down and fenced; the suite `migration` evacuates"
NO_MIGRATION = "a live migration between fake nodes ends at once; the suite `migration` steers real ones"

DIFFERENCES = {
    "compute": [
        Difference(r"^GET /os-hypervisors/(detail|{id}): Tempest", "Tempest has no schema for 2.88, and Nova's is met", since=88),
        Difference(r"hosts_not_run: str violates format uuid", "Nova's schema is wrong: Nova also lists host names"),
        Difference(r"^GET /os-hypervisors/{id}/{what}: fails with 400 .*uptime", "fake nodes have no boot time"),
        Difference(r"evacuate: .* is still in use", NO_HOST_DOWN),
        Difference(r"^GET /servers(/detail)?: \w+ = .*Invalid filter field", "Nova's handler refuses these filters too"),
        Difference(r"server.networks = \"auto\" .*Multiple possible networks", "Nova also refuses it if there are several"),
    ],
    "volume": [
        Difference(r"Tempest: snapshots?: has group_snapshot_id", NO_SCHEMA, since=14),
        Difference(r"Tempest: snapshots?: has user_id", NO_SCHEMA, since=41),
        Difference(r"Tempest: snapshots?: has consumes_quota", NO_SCHEMA, since=65),
        Difference(r"^PUT /volumes/{id}: Tempest: volume: has cluster_name", NO_SCHEMA, since=61),
        Difference(r"^PUT /volumes/{id}: Tempest: volume: has volume_type_id", NO_SCHEMA, since=63),
        Difference(r"^PUT /volumes/{id}: Tempest: volume: has consumes_quota", NO_SCHEMA, since=65),
        Difference(
            r"^GET /(clusters|default-types|group_types|groups|group_snapshots)(/detail)?: succeeds",
            "these lists are always empty, at all microversions, so that dashboards work",
        ),
        Difference(r"^GET /messages: succeeds", "earlier releases served this list at all microversions"),
        Difference(r"^GET /default-types/{id}: fails with 404", "as in Cinder for a project without a default type"),
        Difference(r": (backup|restore) = null is refused with 400", "Cinder's handler fails on null too"),
        Difference(r"volume.size = null is refused with 400", "Cinder's handler also needs a size or a source"),
    ],
}

UNREACHED = {
    "compute": {
        "GET /servers/{id}/migrations/{number}": NO_MIGRATION,
        "DELETE /servers/{id}/migrations/{number}": NO_MIGRATION,
        "POST /servers/{id}/migrations/{number}/action": NO_MIGRATION,
        "POST /servers/{id}/action evacuate": NO_HOST_DOWN,
    },
    "volume": {"GET /default-types/{id}": "no project has a default type"},
}
