// Creates the schema, and serves it at /graphql. The header Authorization has "USER TEAM" in place of a signed token.
const fs = require("node:fs");
const http = require("node:http");
const { Pool } = require("pg");
const { postgraphile } = require("postgraphile");

async function serve(port) {
  const pool = new Pool({ connectionString: process.env.DATABASE_URL });
  await pool.query(fs.readFileSync(`${__dirname}/schema.sql`, "utf8"));
  const handler = postgraphile(pool, "public", {
    disableQueryLog: true,
    extendedErrors: ["errcode"],
    pgSettings(request) {
      const [user, team] = (request.headers.authorization ?? "").split(" ");
      return { "jwt.claims.user_id": user, "jwt.claims.team_id": team };
    },
  });
  const schema = await handler.getGraphQLSchema();
  const server = http.createServer(handler);
  await new Promise((listening) => server.listen(port, "127.0.0.1", listening));
  return { schema, url: `http://127.0.0.1:${server.address().port}/graphql` };
}

module.exports = serve;
if (require.main === module) serve(process.env.PORT);
