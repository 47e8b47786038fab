import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;

/** Serves the line "SERVER USER PASSWORD COMMAND TOPIC [NUMBER]". A reply ends with OK or with the error. */
abstract class Relay<P> {
    record Request(String server, String user, String password, String command, String topic, String number) {}

    private P producer;
    private String login;

    abstract P connect(Request r) throws Exception;

    /** Returns once the message is acknowledged. */
    abstract void send(P producer, Request r) throws Exception;

    abstract void close(P producer);

    /** Serves the commands other than put, with a new client. */
    abstract void handle(Request r, PrintStream out) throws Exception;

    /** Keeps the producer until it fails or the login changes. */
    private void put(Request r) throws Exception {
        String wanted = r.server() + " " + r.user() + " " + r.password() + Files.readString(Path.of("ca.pem"));
        boolean reuse = wanted.equals(login);
        login = null;
        if (!reuse) {
            if (producer != null) {
                close(producer);
            }
            producer = connect(r);
        }
        send(producer, r);
        login = wanted;
    }

    void serve() throws Exception {
        ServerSocket listener = new ServerSocket(7000, 10, InetAddress.getLoopbackAddress());
        Files.createFile(Path.of("relay/ready"));
        while (true) {
            try (Socket socket = listener.accept(); PrintStream out = new PrintStream(socket.getOutputStream())) {
                try {
                    String[] w = (new BufferedReader(new InputStreamReader(socket.getInputStream())).readLine() + " -").split(" ");
                    Request r = new Request(w[0], w[1], w[2], w[3], w[4], w[5]);
                    if (r.command().equals("put")) {
                        put(r);
                    } else {
                        handle(r, out);
                    }
                    out.println("OK");
                } catch (Exception e) {
                    for (Throwable cause = e; cause != null; cause = cause.getCause()) {
                        out.println(cause);
                    }
                }
            }
        }
    }
}
