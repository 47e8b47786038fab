import { errorOf, token } from "./client";

/** Transfer reports the progress of an upload, and can cancel it. */
export interface Transfer {
  signal?: AbortSignal;
  onProgress: (sent: number, size: number) => void;
}

/** put uploads content with XMLHttpRequest, because fetch reports no progress. */
export function put(url: string, content: Blob, { signal, onProgress }: Transfer): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const request = new XMLHttpRequest();
    request.open("PUT", url);
    request.responseType = "json";
    const secret = token.get();
    if (secret) request.setRequestHeader("Authorization", `Bearer ${secret}`);
    request.upload.onprogress = (event) => onProgress(event.loaded, content.size);
    request.onload = () => (request.status < 300 ? resolve() : reject(errorOf(request.status, request.response)));
    request.onerror = () => reject(new Error("The connection was lost during the upload."));
    request.onabort = () => reject(new Error("The upload was cancelled."));
    signal?.addEventListener("abort", () => request.abort());
    request.send(content);
  });
}
