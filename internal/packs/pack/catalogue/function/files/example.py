from types import SimpleNamespace


def handler(request: SimpleNamespace, response: SimpleNamespace) -> object:
    return {"hello": request.query.get("name", "world")}
