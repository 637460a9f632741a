"""The probes for Glance's rules."""

from typing import Any

from cloud import Cloud, Fixture, Scope
from fixtures import FIXTURES, fixture
from originals import Json
from permissions.probe import Probe

DATA = b"data"
FORMATS = {"name": "probed", "disk_format": "raw", "container_format": "bare", "tags": ["tag"]}
PROPERTY = {"name": "item", "title": "Item", "type": "string"}


def image(visibility: str, upload: str = "file") -> Fixture:
    def create(cloud: Cloud, scope: Scope) -> object:
        created = cloud.ok("image", "POST /images", FORMATS | {"visibility": visibility})["id"]
        if upload:
            cloud.ok("image", f"PUT /images/{created}/{upload}", DATA)
        if visibility == "shared":
            cloud.ok("image", f"POST /images/{created}/members", {"member": scope["other_project"]})
        return created

    return create


def namespace(visibility: str) -> Fixture:
    def create(cloud: Cloud, scope: Scope) -> object:
        parts: Json = {name: [{"name": "item"}] for name in ("objects", "tags", "resource_type_associations")}
        parts["properties"] = {"item": {"title": "Item", "type": "string"}}
        body = {"namespace": scope["unique"], "visibility": visibility, **parts}
        return cloud.ok("image", "POST /metadefs/namespaces", body)["namespace"]

    return create


# Glance's database hides a shared image from all but its members, so its target omits the visibility.
TARGETS: dict[str, Json] = {
    "private": {},
    "shared": {"member_id": "{other_project}"},
    "community": {"visibility": "community"},
    "public": {"visibility": "public"},
}
FIXTURES.update({f"image_{it}": image(it) for it in TARGETS})
FIXTURES.update(queued=image("private", ""), staged=image("private", "stage"))
FIXTURES.update({f"{it}_namespace": namespace(it) for it in ("public", "private")})


@fixture
def deactivated(cloud: Cloud, scope: Scope) -> object:
    created = image("private")(cloud, scope)
    cloud.ok("image", f"POST /images/{created}/actions/deactivate")
    return created


@fixture
def task(cloud: Cloud, scope: Scope) -> object:
    cloud.ok("image", scope.fill("POST /images/{staged}/import"), {"method": {"name": "glance-direct"}})
    return cloud.ok("image", scope.fill("GET /images/{staged}/tasks"))["tasks"][0]["id"]


def patch(name: str, value: object, rules: str = "", path: str = "/images/{image_private}", **more: Any) -> Probe:
    return Probe(f"PATCH {path}", [{"op": "replace", "path": f"/{name}", "value": value}], rules, **more)


def image_probes(path: str, target: Json) -> list[Probe]:
    return [
        Probe(f"GET {path}", target=target),
        Probe(f"GET {path}/file", target=target),
        Probe(f"GET {path}/tasks", base="get_image", target=target),
        patch("name", "other", path=path, target=target),
        *(Probe(f"{method} {path}/tags/tag", base="modify_image", target=target) for method in ("PUT", "DELETE")),
        Probe(f"POST {path}/actions/deactivate", target=target),
        Probe(f"DELETE {path}", target=target),
    ]


def namespace_probes(visibility: str) -> list[Probe]:
    path = f"/metadefs/namespaces/{{{visibility}_namespace}}"
    items = [f"{path}/{part}/item" for part in ("objects", "properties", "tags")]
    lists = [f"{path}/{part}" for part in ("objects", "properties", "tags", "resource_types")]
    return [
        *(Probe(f"GET {it}", target={"visibility": visibility}) for it in [path, *lists, *items]),
        Probe("GET /metadefs/namespaces", shows=f'"{{{visibility}_namespace}}"'),
        Probe("POST /metadefs/namespaces", {"namespace": "{unique}", "visibility": visibility}),
        Probe(f"PUT {path}", {"namespace": "{unique}"}),
        *(Probe(f"POST {path}/{part}", {"name": "other"}) for part in ("objects", "resource_types")),
        Probe(f"POST {path}/properties", PROPERTY | {"name": "other"}),
        Probe(f"POST {path}/tags", {"tags": [{"name": "other"}]}),
        Probe(f"POST {path}/tags/other"),
        *(Probe(f"PUT {it}", PROPERTY if "properties" in it else {"name": "other"}) for it in items),
        *(Probe(f"DELETE {it}") for it in [path, *items, f"{path}/tags", f"{path}/resource_types/item"]),
        *(Probe(f"DELETE {path}/{part}", base="delete_metadef_namespace") for part in ("objects", "properties")),
    ]


MEMBERS = "/images/{image_shared}/members"
PROBES = [
    *(it for name, target in TARGETS.items() for it in image_probes(f"/images/{{image_{name}}}", target)),
    *namespace_probes("public"),
    *namespace_probes("private"),
    Probe("GET /metadefs/resource_types"),
    Probe("GET /images", shows="{image_private}"),
    Probe("GET /images?name=tiny"),
    *(Probe(f"GET /info/{it}") for it in ("import", "stores", "usage")),
    Probe("POST /images", FORMATS),
    Probe("POST /images", {"owner": "{third_project}"}, target={"owner": "{third_project}"}),
    Probe("POST /images", {"visibility": "public"}, "publicize_image"),
    Probe("POST /images", {"visibility": "community"}, "communitize_image"),
    patch("visibility", "public", "publicize_image"),
    patch("visibility", "community", "communitize_image"),
    patch("owner", "{third_project}", "context_is_admin"),
    patch("locations", [], "set_image_location delete_image_location", is_unsupported=True),
    Probe("GET /images/{image_private}", rules="get_image_location", shows="direct_url|locations", is_unsupported=True),
    Probe("GET /images/{image_private}/file?prefer=default", rules="download_from_store"),
    Probe("GET /images/{deactivated}/file", rules="context_is_admin"),
    Probe("POST /images/{deactivated}/actions/reactivate"),
    Probe("PUT /images/{queued}/file", DATA),
    Probe("PUT /images/{queued}/stage", DATA, base="modify_image"),
    Probe("POST /images/{staged}/import", {"method": {"name": "glance-direct"}}, base="modify_image"),
    Probe("POST /images/{image_private}/import", {"method": {"name": "copy-image"}}, "copy_image", is_unsupported=True),
    Probe(f"GET {MEMBERS}", target=TARGETS["shared"]),
    Probe(f"POST {MEMBERS}", {"member": "{third_project}"}, target=TARGETS["shared"]),
    Probe(f"PUT {MEMBERS}/{{other_project}}", {"status": "accepted"}, target=TARGETS["shared"]),
    *(Probe(f"{method} {MEMBERS}/{{other_project}}", target=TARGETS["shared"]) for method in ("GET", "DELETE")),
    Probe("GET /tasks"),
    Probe("GET /tasks/{task}"),
    # A valid task would download an image.
    Probe("POST /tasks", {"type": "unknown", "input": {"import_from": "none", "image_properties": {}}}, fails_with=400),
]
