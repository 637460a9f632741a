"""The routes and actions that the cases miss, and those of the original that Mainstay neither serves nor lists as refused."""

from collections.abc import Iterator

from originals import Cinder, Json, Nova, Version, best_match


def gaps(original: Nova | Cinder, versions: list[Version], paths: Json, reached: set[str]) -> Iterator[str]:
    """`paths` is from Mainstay's `openapi.json`, and `reached` has the requests with a checked response or a listed refusal."""

    def announced_actions(method: str, path: str) -> list[str | None]:
        return [
            it
            for it in original.handlers(method, path)
            if any(original.contract(method, path, it, version) for version in versions)
        ]

    def is_refused(path: str, method: str) -> bool:
        support: str | None = paths.get(path, {}).get(method.lower(), {}).get("x-support")
        return support == "refused"

    for path, methods in paths.items():
        for method in (it.upper() for it in methods if not is_refused(path, it)):
            actions = announced_actions(method, path) if path.endswith("/action") else []
            for request in [f"{method} {path} {action}" for action in actions if action] or [f"{method} {path}"]:
                if request not in reached:
                    yield f"{request}: has no checked response"

    for method, path in sorted(set(original.requests())):
        ours = best_match([it for it in paths if method.lower() in paths[it]], path)
        # Nothing exists below a collection in which nothing can be created.
        if not ours and announced_actions(method, path) and not is_refused("/" + path.split("/")[1], "POST"):
            yield f"{method} {path}: is neither served nor listed as refused"
