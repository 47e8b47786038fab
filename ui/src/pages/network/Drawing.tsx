import { Link } from "wouter";
import { toneOf } from "../../components/layout";
import "./drawing.css";
import { boxWidth, columnWidth, heightOf, layOut, lineHeight, type Box, type Edge, type Inventory } from "./layout";

const margin = 4;
const maxCharacters = 28;

const shorten = (text: string) => (text.length > maxCharacters ? `${text.slice(0, maxCharacters - 1)}…` : text);

function pathOf({ from, to }: Edge): string {
  const [x1, y1, y2] = [from.column * columnWidth + boxWidth, from.y + 22, to.y + 22];
  if (from.column === to.column) return `M${x1} ${y1} C${x1 + 24} ${y1} ${x1 + 24} ${y2} ${x1} ${y2}`;
  const x2 = to.column * columnWidth;
  return `M${x1} ${y1} C${(x1 + x2) / 2} ${y1} ${(x1 + x2) / 2} ${y2} ${x2} ${y2}`;
}

function Shape({ box }: { box: Box }) {
  const problem = box.state !== "ready" && box.state;
  const shape = (
    <g transform={`translate(${box.column * columnWidth} ${box.y})`} className={toneOf(box.state)}>
      <title>{[`${box.kind} ${box.name}`, ...box.lines].join("\n")}</title>
      <rect width={boxWidth} height={heightOf(box)} rx={6} />
      <text x={10} y={16} className="muted">
        {shorten(problem ? `${box.kind}, ${problem}` : box.kind)}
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

/** Drawing shows how the networks, routers and instances of one namespace are connected. */
export function Drawing(inventory: Inventory) {
  const { boxes, edges, height } = layOut(inventory);
  const left = Math.min(...boxes.map((box) => box.column)) * columnWidth - margin;
  const width = 3 * columnWidth + boxWidth + margin - left;
  return (
    <div className="scroll">
      <svg
        className="networks"
        aria-label="Topology"
        width={width}
        height={height}
        viewBox={`${left} ${-margin} ${width} ${height}`}
      >
        {edges.map((edge, i) => (
          <path key={i} d={pathOf(edge)} strokeDasharray={edge.dashed ? "4 4" : undefined} />
        ))}
        {boxes.map((box) => (
          <Shape key={box.id} box={box} />
        ))}
      </svg>
    </div>
  );
}
