import type { components, paths } from "./schema";

type Scalar = string | number | boolean;
type Message<T> = NonNullable<T> extends Scalar | unknown[] ? never : string extends keyof NonNullable<T> ? never : T;
type MessageKeys<T> = { [K in keyof T]-?: [Message<T[K]>] extends [never] ? never : K }[keyof T];

/**
 * Filled describes a response: the server includes every field except absent messages. Absent times
 * and optional numbers are omitted too, which these types do not show.
 */
type Filled<T> = T extends Scalar
  ? T
  : T extends (infer Item)[]
    ? Filled<Item>[]
    : string extends keyof T
      ? T
      : { [K in Exclude<keyof T, MessageKeys<T>>]: Filled<NonNullable<T[K]>> } & {
          [K in MessageKeys<T>]?: Filled<NonNullable<T[K]>>;
        };

type Json<T> = { responses: { 200: { content: { "application/json": T } } } };

export type Paths = {
  [P in keyof paths]: {
    [M in keyof paths[P]]: paths[P][M] extends Json<infer T>
      ? Omit<paths[P][M], "responses"> & Json<Filled<T>>
      : paths[P][M];
  };
};

type Post<Parameters, Body, Frame> = {
  parameters: { path?: Parameters };
  requestBody?: { content: { "application/json": Body } };
  responses: { 200: { content: { "application/x-ndjson": Frame } } };
};

/** Streams describes the streaming POST calls by path. A request has the path's parameters and the body's fields. */
export type Streams = {
  [P in keyof paths as paths[P] extends { post: Post<unknown, unknown, unknown> } ? P : never]: paths[P] extends {
    post: Post<infer Parameters, infer Body, infer Frame>;
  }
    ? { request: (P extends `${string}{${string}` ? Parameters : unknown) & Body; frame: Frame }
    : never;
};

type Schemas = components["schemas"];
type Name = keyof Schemas extends infer K ? (K extends `berth.v1.${infer N}` ? N : never) : never;

/** Api<"Job"> is the message berth.v1.Job in a response. */
export type Api<N extends Name> = Filled<Schemas[`berth.v1.${N}`]>;
