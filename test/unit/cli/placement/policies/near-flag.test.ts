import { parseNear } from "../../../../../src/cli/placement/policies/near-flag.js";
import { withoutSecrets } from "../../../../../src/cli/command/flags/secrets.js";

const RDS = "orders.abc.eu-west-1.rds.amazonaws.com";
const subnets = ["a=10.0.1.0/24"];

describe("parseNear", () => {
  test.each([RDS, `${RDS}:5432`, `${RDS.toUpperCase()}.`])("with --subnets, reads %s as a host", (near) => {
    const given = ["a=10.0.1.0/24, b=fd00::/64,", "a=10.0.1.0/24"];
    expect(parseNear(near, { subnets: given })).toEqual({ service: RDS, subnets: [...subnets, "b=fd00::/64"] });
  });

  test.each([
    "eu-west-1a\t10.0.1.0/24\neu-west-1b\tfd00::/64\n",
    "eu-west-1a\t10.0.1.0/24\r\neu-west-1b\tfd00::/64\r\n",
    "eu-west-1a   10.0.1.0/24 eu-west-1b fd00::/64",
    "eu-west-1a = 10.0.1.0/24, eu-west-1b =fd00::/64",
    "eu-west-1a=10.0.1.0/24 eu-west-1b\tfd00::/64",
  ])("reads the subnets %j", (given) => {
    expect(parseNear(RDS, { subnets: [given] }).subnets).toEqual(["eu-west-1a=10.0.1.0/24", "eu-west-1b=fd00::/64"]);
  });

  test.each(["role=primary", "urlprefix-/api", "env:prod", "v1.2"])("accepts the tag %s", (tag) => {
    expect(parseNear(`${tag}.pg.service.consul`, {})).toEqual({ service: "pg", tag });
  });

  test.each([
    ["10.0.3.7", "an IP address", "HOST.DOMAIN --subnets"],
    ["10.0.3.7:5432", "an IP address", "TAG.SERVICE"],
    ["fd00::7", "an IP address", "TAG.SERVICE"],
    ["[fd00::7]:5432", "an IP address", "TAG.SERVICE"],
    ["orders.query.consul", "a prepared query", "TAG.SERVICE"],
    ["orders.query.dc2.consul:5432", "a prepared query", "TAG.SERVICE"],
    ["db-1.node.consul", "not SERVICE", "TAG.SERVICE"],
    [`${RDS}:5432`, "not SERVICE", `${RDS} --subnets`],
    [`${RDS}/orders`, "not SERVICE", `${RDS} --subnets`],
    ["primary.pg.service.consul:5432", "not SERVICE", "primary.pg$"],
    [`postgres://${RDS}`, "a URL", `${RDS} --subnets`],
    ["postgres://app@primary.pg.service.consul/orders", "a URL", "primary.pg$"],
  ])("refuses %s as %s, and gives the command", (near, kind, advice) => {
    expect(() => parseNear(near, {}, "p")).toThrow(new RegExp(`${kind}.*policy put p --near ${advice}`, "s"));
  });

  test.each(["mysql/master/shop", "/service/pg/leader", "mysql/master/"])(
    "points from the key %s to the recipe",
    (near) => {
      expect(() => parseNear(near, {})).toThrow(
        /cannot find the primary from a key.*#a-database-that-does-not-publish-its-role/,
      );
    },
  );

  test.each([
    ["orders", subnets, "not a full DNS name"],
    ["10.0.1.7", subnets, "is an IP address"],
    [RDS, [""], "needs 1 to 32 entries"],
    [RDS, ["10.0.1.0/24"], "is not ZONE=CIDR"],
    [RDS, ["10.0.1.0/24\t10.0.2.0/24"], '"10.0.1.0/24" is not ZONE=CIDR'],
    [RDS, ["a=10.0.1.0/24 10.0.2.0/24"], '"10.0.2.0/24" is not ZONE=CIDR'],
    [RDS, ["10.0.1.0/24\ta\n10.0.2.0/24\tb"], "is not ZONE=CIDR"],
    [RDS, ["a=10.0.1.0/33"], "is not ZONE=CIDR"],
    [RDS, ["a=10.0.256.0/24"], "is not ZONE=CIDR"],
    [RDS, ["a=10.0.1.0/24,b=10.0.1.128/24"], "is in two zones, a and b"],
  ])("refuses %s with the subnets %j", (near, given, reason) => {
    expect(() => parseNear(near, { subnets: given })).toThrow(reason);
  });

  test.each([
    `postgres://app:hunter2@${RDS}:5432/orders`,
    `redis://:hunter2@${RDS}`,
    `mysql://app:a@hunter2/"#?@${RDS}`,
    `jdbc:postgresql://${RDS}/orders?user=app&password=a@hunter2.x`,
    `app:hunter2@tcp(${RDS}:3306)/orders`,
    `host=${RDS} password='a hunter2'`,
    `Server=${RDS};Pwd=hunter2`,
  ])("keeps the password of %s out of its own errors and the parser's", (url) => {
    for (const flags of [{}, { subnets }]) expect(() => parseNear(url, flags)).toThrow(/^(?!.*hunter2).*a URL/s);
    expect(withoutSecrets(`Unexpected: ${url}, ${JSON.stringify(url)}`, [`--naer=${url}`])).not.toContain("hunter2");
  });
});
