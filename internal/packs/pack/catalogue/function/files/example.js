exports.handler = async (request, response) => ({ hello: request.query.name ?? "world" });
