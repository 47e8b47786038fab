import { Link } from "wouter";
import "./drawing.css";
import { toneOf } from "./layout";

export interface Box {
  id: string;
  kind: string;
  name: string;
  lines: string[];
  href?: string;
  /** state is the status of an object, and empty for other boxes. */
  state: string;
  column: number;
  /** y is the top edge. */
  y: number;
}

export interface Edge {
  from: Box;
  to: Box;
  dashed?: boolean;
  /** title is shown when the pointer is on the edge. */
  title?: string;
}

const boxWidth = 210;
const columnWidth = 260;
const lineHeight = 16;
const margin = 4;
const gap = 12;
/** bend is the width of an edge between two boxes of one column. */
const bend = 24;
const maxCharacters = 28;

const heightOf = (box: Box) => 44 + box.lines.length * lineHeight;

/** Canvas stacks boxes in columns. */
export class Canvas {
  readonly boxes = new Map<string, Box>();
  readonly edges: Edge[] = [];
  readonly bottoms: number[] = [];

  /** add places a new box as close to the height y as its column allows, or returns the existing one. */
  add = (column: number, y: number, kind: string, name: string, rest: Partial<Box> = {}): Box => {
    const id = rest.id ?? `${kind}/${name}`;
    const known = this.boxes.get(id);
    if (known) return known;
    const box = { id, kind, name, lines: [], state: "", column, y: Math.max(y, this.bottoms[column] ?? 0), ...rest };
    this.bottoms[column] = box.y + heightOf(box) + gap;
    this.boxes.set(id, box);
    return box;
  };
}

const shorten = (text: string) => (text.length > maxCharacters ? `${text.slice(0, maxCharacters - 1)}…` : text);

function pathOf({ from, to }: Edge): string {
  const [x1, y1, y2] = [from.column * columnWidth + boxWidth, from.y + 22, to.y + 22];
  if (from.column === to.column) return `M${x1} ${y1} C${x1 + bend} ${y1} ${x1 + bend} ${y2} ${x1} ${y2}`;
  const x2 = to.column * columnWidth;
  return `M${x1} ${y1} C${(x1 + x2) / 2} ${y1} ${(x1 + x2) / 2} ${y2} ${x2} ${y2}`;
}

function Shape({ box }: { box: Box }) {
  const state = box.state !== "ready" && box.state;
  const shape = (
    <g transform={`translate(${box.column * columnWidth} ${box.y})`} className={toneOf(box.state)}>
      <title>{[`${box.kind} ${box.name}`, ...box.lines].join("\n")}</title>
      <rect width={boxWidth} height={heightOf(box)} rx={6} />
      <text x={10} y={16} className="muted">
        {shorten(state ? `${box.kind}, ${state}` : box.kind)}
      </text>
      <text x={10} y={33} className="name">
        {shorten(box.name)}
      </text>
      {box.lines.map((line, i) => (
        <text key={i} x={10} y={33 + (i + 1) * lineHeight}>
          {shorten(line)}
        </text>
      ))}
    </g>
  );
  return box.href ? <Link href={box.href}>{shape}</Link> : shape;
}

export function Drawing({ label, canvas }: { label: string; canvas: Canvas }) {
  const boxes = [...canvas.boxes.values()];
  if (boxes.length === 0) return null;
  const columns = boxes.map((box) => box.column);
  const left = Math.min(...columns) * columnWidth - margin;
  const width = Math.max(...columns) * columnWidth + boxWidth + bend - left;
  const height = Math.max(...Object.values(canvas.bottoms));
  return (
    <div className="scroll">
      <svg
        className="drawing"
        aria-label={label}
        width={width}
        height={height}
        viewBox={`${left} ${-margin} ${width} ${height}`}
      >
        {canvas.edges.map((edge, i) => (
          <path key={i} d={pathOf(edge)} strokeDasharray={edge.dashed ? "4 4" : undefined}>
            {edge.title && <title>{edge.title}</title>}
          </path>
        ))}
        {boxes.map((box) => (
          <Shape key={box.id} box={box} />
        ))}
      </svg>
    </div>
  );
}
