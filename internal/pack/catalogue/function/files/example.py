def handler(request, response):
    return {"hello": request.query.get("name", "world")}
