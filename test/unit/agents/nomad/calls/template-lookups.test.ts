import * as fc from "fast-check";
import { lookupsIn } from "../../../../../src/agents/nomad/calls/template-lookups.js";

const ENV = new Map(Object.entries({ UPSTREAM: "api", COLOUR: "blue", BACKENDS: "api, mail", LOCAL: "api-*" }));
const lookupsOf = (text: string) => lookupsIn({ text }, (name) => ENV.get(name));
const queriesOf = (text: string) => lookupsOf(text).map(({ name, tag }) => (tag === "" ? name : `${tag}.${name}`));

describe("lookupsIn", () => {
  test.each([
    ['{{ range service "v1.2.api@dc1~_agent|passing" "any" }}', ["v1.2.api"]],
    ['{{- range "api" | service -}}', ["api"]],
    ['{{ range service (printf "api@%s" $dc) }}', ["api"]],
    ['{{ range service (printf "%[1]s" (env "UPSTREAM")) }}', ["*"]],
    ['{{ range service (printf "%[2]s-%[1]s" "eu" "api") }}', ["*"]],
    ['{{ range service (printf "%*s" 3 "api") }}', ["*"]],
    ['{{ range service (printf "%.3s-%v" "production" "api") }}', ["*-api"]],
    ['{{ range service (printf "%s.%s" (env "COLOUR") (env "UPSTREAM")) }}', ["blue.api"]],
    ['{{ range env "NODE" | printf "shard-%s%02d" "a" | connect }}', ["shard-a*"]],
    ['{{ service (print (env "LOCAL") "-v2") }}', ["api-*-v2"]],
    ['{{ service (or (env "UPSTREAM") "web") }}', ["api", "web"]],
    ['{{ $name := "api" }}{{ if key "new" }}{{ $name = "web" }}{{ end }}{{ service $name }}', ["api", "web"]],
    ['{{ range $i, $one := env "BACKENDS" | split "," }}{{ service (trimSpace $one) }}{{ end }}', ["api", "mail"]],
    ['{{ range sprig_list "a" "b" }}{{ if true }}{{ end }}{{ service . }}{{ end }}', ["a", "b"]],
    ['{{ with "api" }}{{ end }}{{ service . }}', ["*"]],
    ['{{ if $all := service "api" }}{{ else if (service "web") }}{{ end }}', ["api", "web"]],
    ['{{ len (nomadService 2 (env "NOMAD_ALLOC_ID") "api") }}', ["api"]],
    ['{{ service (env "ABSENT") }}', ["*"]],
    ['{{ service (keyOrDefault "upstream" "api") }}', ["*"]],
    ['{{ range ls "routes" }}{{ service (printf "http.%s" .Key) }}{{ end }}', ["http.*"]],
    ['service "a" {{/* service "b" */}} {{ key "service \\"c\\"" }} {{ .service }} {{ $service }}', []],
  ])("%s looks up %j", (text, queries) => expect(queriesOf(text)).toEqual(queries));

  test("takes an unknown name for that of every service, if the template lists the same registry", () => {
    const text = '{{ range services }}{{ service .Name }}{{ service "api" }}{{ nomadService .Name }}{{ end }}';
    expect(lookupsOf(text).map(({ isForAll }) => isForAll)).toEqual([true, false, false]);
  });

  test.each([
    { title: "nests without end", text: `{{ service ${"(".repeat(100_000)}.Key${")".repeat(100_000)} }}` },
    { title: "doubles a text", text: `{{ $a := "a" }}${"{{ $a = print $a $a }}".repeat(100)}{{ service $a }}` },
  ])("does not know the name in a template that $title", ({ text }) => expect(queriesOf(text)).toContain("*"));

  test("accepts any sequence of tokens, because Nomad's servers do not parse templates", async () => {
    const tokens = '{{ }} ( ) | := = , $a . " ` "b" service nomadService printf split or range else end'.split(" ");
    const texts = fc.array(fc.constantFrom(...tokens), { maxLength: 40, size: "max" }).map((all) => all.join(" "));
    for (const text of await fc.sample(texts, { seed: 1, numRuns: 500 }))
      expect(() => lookupsOf(`{{ ${text} }}`)).not.toThrow();
  });
});
