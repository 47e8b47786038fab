import { useState } from "react";
import { Link, useLocation } from "wouter";
import logo from "../logo.svg";
import { entryOf, useMenu } from "./menu";

/** Sidebar expands one section at a time, so that it fits a laptop's screen. That is the current page's by default. */
export function Sidebar() {
  const [path] = useLocation();
  const [menu, current] = [useMenu(), entryOf(path)];
  const [chosen, choose] = useState({ path: "", title: "" });
  const usual = menu.find(([title, entries]) => title && entries.includes(current!)) ?? menu.find(([title]) => title);
  const expanded = chosen.path === path ? chosen.title : usual?.[0];
  return (
    <aside>
      <Link href="/" className="brand">
        <img src={logo} alt="" /> Berth
      </Link>
      <nav aria-label="Main">
        {menu.map(([title, entries]) => (
          <div key={title}>
            {title && (
              <button
                aria-expanded={title === expanded}
                onClick={() => choose({ path, title: title === expanded ? "" : title })}
              >
                {title}
              </button>
            )}
            <div hidden={Boolean(title) && title !== expanded}>
              {entries.map((entry) => (
                <Link key={entry[1]} href={entry[1]} aria-current={entry === current && "page"}>
                  {entry[0]}
                </Link>
              ))}
            </div>
          </div>
        ))}
      </nav>
    </aside>
  );
}
